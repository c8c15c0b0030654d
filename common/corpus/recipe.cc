#include "common/corpus/recipe.h"

#include <algorithm>
#include <nlohmann/json.hpp>
#include <span>
#include <string_view>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/draw_order.h"
#include "common/corpus/source_checks.h"
#include "common/data/permutation.h"
#include "common/hub/hub_listing.h"
#include "common/text/text_source.h"

namespace diloco {

NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(TextSpec, name, path, field, subset, split,
                                   encoding, documents, separator, bos,
                                   special_tokens, skip_bad)
NLOHMANN_JSON_SERIALIZE_ENUM(FileStorage,
                             {{FileStorage::kPlain, "plain"},
                              {FileStorage::kCompressed, "compressed"},
                              {FileStorage::kArrow, "arrow"},
                              {FileStorage::kParquet, "parquet"}})

namespace recipe_v1 {
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(RecipeFile, name, bytes, sample, parts,
                                   streams)
}  // namespace recipe_v1

inline void from_json(const nlohmann::json& json, RecipeFile& file) {
  recipe_v1::from_json(json, file);
  if (json.contains("stored_as"))
    file.stored_as = json["stored_as"].get<FileStorage>();
}

namespace recipe_v1 {
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(RecipeSource, spec, hub, directory,
                                   token_ids, least_bytes, tokens_per_byte)
}  // namespace recipe_v1

// A source's JSON identifies its pieces, so that of format 1 must not change.
// DumpWithFiles fills in the files.
inline void to_json(nlohmann::json& json, const RecipeSource& source) {
  recipe_v1::to_json(json, source);
  json["files"] = nlohmann::json::array();
  if (source.small_reads) json["small_reads"] = true;
  if (source.strict) json["strict"] = true;
  if (source.excerpt_tokens == 0 && source.held_out.empty()) return;
  json["excerpt_tokens"] = source.excerpt_tokens;
  json["held_out"] = source.held_out;
}

inline void from_json(const nlohmann::json& json, RecipeSource& source) {
  recipe_v1::from_json(json, source);
  json.at("files").get_to(source.files);
  source.small_reads = json.value("small_reads", false);
  source.strict = json.value("strict", false);
  source.excerpt_tokens = json.value("excerpt_tokens", 0U);
  source.held_out = json.value("held_out", std::vector<uint64_t>());
}

NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(TextRecipe, format_version, seed, tokenizer,
                                   sources, held_out, bytes_per_token, eos_id)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(TextLocation, text, hub, from, to, example)

namespace {

// Dumps `json`, with the files of `sources` in its empty lists of files. A tree
// of 100,000 files would take several times as long. The keys are sorted, as
// the library sorts them.
std::string DumpWithFiles(const nlohmann::json& json,
                          std::span<const RecipeSource> sources) {
  constexpr std::string_view kList = R"("files":[)";
  const std::string frame = json.dump();
  std::string text;
  size_t copied = 0;
  for (const RecipeSource& source : sources) {
    const size_t inside = frame.find(kList, copied) + kList.size();
    text.append(frame, copied, inside - copied);
    copied = inside;
    for (const RecipeFile& file : source.files) {
      absl::StrAppend(&text, text.back() == '[' ? "" : ",", R"({"bytes":)",
                      file.bytes, R"(,"name":)",
                      nlohmann::json(file.name).dump(), R"(,"parts":)",
                      file.parts, R"(,"sample":)", file.sample);
      if (file.stored_as.has_value()) {
        absl::StrAppend(&text, R"(,"stored_as":)",
                        nlohmann::json(*file.stored_as).dump());
      }
      text += file.streams ? R"(,"streams":true})" : R"(,"streams":false})";
    }
  }
  text.append(frame, copied);
  return text;
}

absl::Status BadRecipe(const std::string& what) {
  return absl::InvalidArgumentError(absl::StrCat(
      kRecipeName, " is damaged or from a newer release: ", Printable(what)));
}

bool IsLocalOrPinned(const std::string& hub) {
  const std::optional<HubName> name = ParseHubName(hub);
  return hub.empty() || (name.has_value() && IsCommitHash(name->revision));
}

// Appends each piece that a reader can begin with.
void AddFirstPieces(const RecipeSource& source, uint32_t index,
                    std::vector<TextPiece>& pieces) {
  uint64_t grouped = source.least_bytes;
  for (uint32_t i = 0; i < source.files.size(); ++i) {
    const RecipeFile& file = source.files[i];
    const uint64_t bytes = TextBytesOf(source, file);
    if (file.parts == 1 && grouped < source.least_bytes) {
      ++pieces.back().files;
      grouped += bytes;
      continue;
    }
    grouped = file.parts == 1 ? bytes : source.least_bytes;
    for (uint32_t part = 0; part < (file.streams ? 1 : file.parts); ++part)
      pieces.push_back({index, i, 1, part});
  }
}

}  // namespace

absl::Status CheckRecipe(const TextRecipe& recipe) {
  constexpr uint64_t kLargestFile = uint64_t{1} << 43;
  if (recipe.format_version < 1 || recipe.format_version > 4)
    return BadRecipe("format_version");
  if (recipe.sources.empty() || recipe.sources.size() > kMaxSources)
    return BadRecipe("sources");
  uint64_t pieces = 0;
  for (const RecipeSource& source : recipe.sources) {
    if (!IsLocalOrPinned(source.hub)) return BadRecipe(source.hub);
    if (source.files.empty() || source.tokens_per_byte < 0 ||
        source.tokens_per_byte > kMostTokensPerByte)
      return BadRecipe(source.spec.name);
    for (const RecipeFile& file : source.files) {
      pieces += file.parts;
      if (!StaysInside(file.name) || file.name == kStandardInput ||
          file.parts == 0 || file.bytes > kLargestFile || pieces > kMostPieces)
        return BadRecipe(file.name);
    }
  }
  return absl::OkStatus();
}

TextSpec DecisiveOptions(TextSpec spec) {
  spec.name.clear();
  spec.skip_bad = false;
  return spec;
}

std::string RecipeToJson(const TextRecipe& recipe) {
  nlohmann::json json = recipe;
  // The JSON of an earlier recipe must not change, because settings pin it.
  if (recipe.even_draws) json["even_draws"] = true;
  return DumpWithFiles(json, recipe.sources) + "\n";
}

absl::StatusOr<TextRecipe> ParseRecipe(const std::string& json) {
  TextRecipe recipe;
  try {
    const nlohmann::json parsed = nlohmann::json::parse(json);
    parsed.get_to(recipe);
    recipe.even_draws = parsed.value("even_draws", false);
  } catch (const nlohmann::json::exception& error) {
    return BadRecipe(error.what());
  }
  RETURN_IF_ERROR(CheckRecipe(recipe));
  return recipe;
}

std::string LocationsToJson(const std::vector<TextLocation>& locations) {
  return nlohmann::json(locations).dump();
}

absl::StatusOr<std::vector<TextLocation>> ParseLocations(
    const std::string& json) {
  std::vector<TextLocation> locations;
  try {
    nlohmann::json::parse(json).get_to(locations);
  } catch (const nlohmann::json::exception& error) {
    return BadRecipe(error.what());
  }
  for (const TextLocation& location : locations) {
    if (!IsLocalOrPinned(location.hub) || !StaysInside(location.example))
      return BadRecipe(location.text);
  }
  return locations;
}

uint64_t TextBytesOf(const RecipeSource& source, const RecipeFile& file) {
  if (file.bytes == 0 && !source.hub.empty()) return 16 * source.least_bytes;
  if (file.compressed()) return 3 * file.bytes;
  return file.storage() == FileStorage::kParquet
             ? static_cast<uint64_t>(kTextInParquet *
                                     static_cast<double>(file.bytes))
             : file.bytes;
}

uint64_t TextBytesOf(const RecipeSource& source, const TextPiece& piece) {
  uint64_t bytes = 0;
  for (uint32_t i = piece.file; i < piece.file + piece.files; ++i)
    bytes += TextBytesOf(source, source.files[i]) / source.files[i].parts;
  return bytes;
}

std::vector<TextPiece> PiecesOf(const TextRecipe& recipe) {
  std::vector<TextPiece> first;
  std::vector<std::string> identities;
  for (uint32_t i = 0; i < recipe.sources.size(); ++i) {
    AddFirstPieces(recipe.sources[i], i, first);
    nlohmann::json source = recipe.sources[i];
    source["spec"] = DecisiveOptions(recipe.sources[i].spec);
    const std::string text =
        DumpWithFiles(source, std::span(recipe.sources).subspan(i, 1));
    identities.push_back(Sha256(text).ToBytes());
  }
  const Permutation order(first.size(), recipe.seed, 0);
  std::vector<TextPiece> pieces;
  for (size_t i = 0; i < first.size(); ++i) {
    TextPiece piece = first[order.At(i)];
    const RecipeFile& file = recipe.sources[piece.source].files[piece.file];
    do {
      piece.digest = Sha256(
          absl::StrCat(identities[piece.source], piece.file, " ", piece.part));
      piece.number = static_cast<uint32_t>(pieces.size());
      pieces.push_back(piece);
    } while (file.streams && ++piece.part < file.parts);
  }
  return pieces;
}

std::vector<DataFile> PiecesAsFiles(const TextRecipe& recipe,
                                    uint32_t seq_len) {
  std::vector<DataFile> files;
  const std::vector<TextPiece> pieces = PiecesOf(recipe);
  for (const TextPiece& piece : pieces) {
    const RecipeSource& source = recipe.sources[piece.source];
    const RecipeFile& first = source.files[piece.file];
    const uint64_t bytes = TextBytesOf(source, piece);
    const auto tokens = static_cast<uint64_t>(static_cast<double>(bytes) *
                                              source.tokens_per_byte);
    files.push_back({piece.digest, std::max<uint64_t>(1, tokens / seq_len),
                     source.spec.name, first.streams && piece.part > 0});
  }
  if (recipe.even_draws) OrderDraws(recipe, pieces, files);
  return files;
}

}  // namespace diloco
