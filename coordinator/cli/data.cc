// `dilococtl data`: what token files are, and a dataset.json for those that
// `diloco-worker tokenize` has not made.
#include <algorithm>
#include <cstdio>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "common/base/edit_distance.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/data/split_names.h"
#include "common/data/token_files.h"
#include "common/hub/hub.h"
#include "common/model/added_tokens.h"
#include "common/model/hf_tokenizer.h"
#include "common/model/sentencepiece_model.h"
#include "common/model/tokenizer_files.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"

namespace diloco {
namespace {

constexpr uint64_t kSampleIds = 48;

// Turns ids into the text that they stand for.
class Speller {
 public:
  static absl::StatusOr<Speller> Open(FileSystem* fs,
                                      const std::string& tokenizer) {
    Speller speller;
    if (tokenizer == kBytesTokenizer) {
      speller.bytes_ = true;
    } else if (!tokenizer.empty()) {
      ASSIGN_OR_RETURN(const std::string content,
                       ReadTokenizerFile(fs, tokenizer));
      HfTokenizer& vocabulary = speller.file_.emplace();
      if (IsJsonTokenizer(content)) {
        ASSIGN_OR_RETURN(vocabulary, ParseHfTokenizer(tokenizer, content));
      } else {
        ASSIGN_OR_RETURN(speller.model_,
                         ParseSentencePieceModel(tokenizer, content));
        vocabulary = VocabularyOf(*speller.model_);
      }
      if (HasCompanions(tokenizer, content)) {
        ASSIGN_OR_RETURN(const TokenizerCompanions companions,
                         ReadTokenizerCompanions(fs, tokenizer));
        RETURN_IF_ERROR(ApplyCompanions(companions, &vocabulary).status());
      }
    }
    return speller;
  }

  // Absent without a tokenizer.
  std::optional<std::string> Spell(const std::vector<int32_t>& ids) const {
    if (file_.has_value() && !model_.has_value()) return DecodeHf(*file_, ids);
    if (!bytes_ && !model_.has_value()) return std::nullopt;
    std::string text;
    for (const int32_t id : ids) absl::StrAppend(&text, PieceOf(id));
    return text;
  }

 private:
  std::string PieceOf(int32_t id) const {
    if (bytes_) {
      return id >= 0 && id < 256 ? std::string(1, static_cast<char>(id))
                                 : absl::StrCat("<", id, ">");
    }
    using Type = SentencePieceModel::Type;
    if (id < 0 || id >= file_->size()) return absl::StrCat("<", id, ">");
    if (static_cast<size_t>(id) >= model_->pieces.size()) {
      return file_->tokens[id];
    }
    const SentencePieceModel::Piece& piece = model_->pieces[id];
    if (piece.type == Type::kByte && piece.text.size() == 6) {
      return FromHex(piece.text.substr(3, 2)).value_or(piece.text);
    }
    return absl::StrReplaceAll(piece.text, {{kSpaceLetter, " "}});
  }

  bool bytes_ = false;
  std::optional<SentencePieceModel> model_;
  std::optional<HfTokenizer> file_;
};

// What is said of token files by others than themselves.
struct Beside {
  TokenFormat dtype = TokenFormat::kUint16;  // Of files without a header.
  Speller speller;
  std::optional<DatasetManifest> manifest;
};

absl::StatusOr<Beside> ReadBeside(FileSystem* fs, const std::string& dir,
                                  const Invocation& invocation) {
  Beside beside;
  ASSIGN_OR_RETURN(std::string tokenizer,
                   LocateTokenizer(fs, invocation.Get("tokenizer")));
  for (const char* name : {"tokenizer.json", "tokenizer.model"}) {
    const std::string inside = JoinPath(tokenizer, name);
    if (!tokenizer.empty() && IsListed(fs, inside)) tokenizer = inside;
  }
  if (const std::string path = JoinPath(dir, kManifestName); fs->Exists(path)) {
    ASSIGN_OR_RETURN(beside.manifest, ReadManifest(fs, path));
    beside.dtype = beside.manifest->dtype;
    if (tokenizer.empty()) {
      tokenizer = beside.manifest->tokenizer;
      if (!tokenizer.empty() && tokenizer != kBytesTokenizer) {
        tokenizer = JoinPath(dir, tokenizer);
        if (!fs->Exists(tokenizer)) tokenizer.clear();
      }
    }
  }
  if (invocation.Has("dtype")) {
    ASSIGN_OR_RETURN(beside.dtype, ParseTokenFormat(invocation.Get("dtype")));
  }
  ASSIGN_OR_RETURN(beside.speller, Speller::Open(fs, tokenizer));
  return beside;
}

// What the dataset.json beside it says of the file; nullptr: nothing.
const DatasetManifest::Shard* ListedAs(const TokenFile& file,
                                       const Beside& beside) {
  if (!beside.manifest.has_value()) return nullptr;
  return beside.manifest->Find(file.path().substr(file.path().rfind('/') + 1));
}

absl::Status CheckDigest(const TokenFile& file, const Beside& beside) {
  const DatasetManifest::Shard* const shard = ListedAs(file, beside);
  if (shard == nullptr) return absl::OkStatus();
  ASSIGN_OR_RETURN(const Digest digest, file.ComputeDigest());
  if (digest.ToHex() == shard->digest) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      file.path(), ": it is not the file that ", kManifestName,
      " lists: its digest is ", digest.ToHex(), ", not ", shard->digest));
}

// As the file tells, or the dataset.json beside it.
std::optional<uint64_t> DocumentsOf(const TokenFile& file,
                                    const Beside& beside) {
  if (file.layout().documents != nullptr) {
    return file.layout().documents->documents();
  }
  const DatasetManifest::Shard* const shard = ListedAs(file, beside);
  if (shard == nullptr || shard->documents == 0) return std::nullopt;
  return shard->documents;
}

absl::Status InspectFile(FileSystem* fs, const std::string& path,
                         const Beside& beside, const Invocation& invocation) {
  ASSIGN_OR_RETURN(const TokenFile file,
                   TokenFile::Open(fs, path, beside.dtype));
  ASSIGN_OR_RETURN(const TokenFile::Scan scan, file.ScanIds());
  std::vector<int32_t> ids(std::min(kSampleIds, file.tokens()));
  RETURN_IF_ERROR(file.Read(0, absl::MakeSpan(ids)));
  const std::optional<std::string> text = beside.speller.Spell(ids);
  std::vector<std::string> first(ids.size());
  for (size_t i = 0; i < first.size(); ++i) {
    ASSIGN_OR_RETURN(first[i], file.IdText(i));
  }
  // Where every id is too large or negative, the scan knows only the largest.
  const std::string max_id = file.tokens() > 0 ? scan.max_text : "0";
  const std::string min_id =
      scan.min_id >> 31 == 0 ? absl::StrCat(scan.min_id) : max_id;
  const TokenLayout& layout = file.layout();
  const std::optional<uint64_t> documents = DocumentsOf(file, beside);
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["file"] = path;
    json["format"] = TokenFormatName(layout.format);
    json["bytes_per_id"] = layout.width;
    json["tokens"] = file.tokens();
    if (documents.has_value()) json["documents"] = *documents;
    json["min_id"] = nlohmann::ordered_json::parse(min_id);
    json["max_id"] = nlohmann::ordered_json::parse(max_id);
    json["max_id_at"] = scan.max_position;
    json["looks_wider"] = scan.looks_wider;
    json["first_ids"] = nlohmann::ordered_json::parse(
        absl::StrCat("[", absl::StrJoin(first, ","), "]"));
    if (text.has_value()) json["text"] = *text;
    std::printf("%s\n", JsonLine(json).c_str());
    return CheckDigest(file, beside);
  }
  std::printf("%s: %s, %s tokens of %d %s", Printable(path).c_str(),
              TokenFormatName(layout.format),
              FormatCount(file.tokens()).c_str(), layout.width,
              layout.width == 1 ? "byte" : "bytes");
  if (documents.has_value()) {
    std::printf(", %s documents", FormatCount(*documents).c_str());
  }
  if (file.tokens() > 0) {
    std::printf(max_id[0] == '-'
                    ? ", ids from %s, and negative ones: %s (at %llu)"
                    : ", ids %s to %s (at %llu)",
                min_id.c_str(), max_id.c_str(),
                static_cast<unsigned long long>(scan.max_position));
  }
  std::printf("\n");
  if (scan.likely_width != 0) {
    std::printf("  %s\n", file.WidthAdvice(scan, "--dtype").c_str());
  }
  if (text.has_value()) {
    std::printf("  \"%s\"\n", Printable(*text).c_str());
  } else if (!ids.empty()) {
    std::printf("  %s\n", absl::StrJoin(first, " ").c_str());
  }
  return CheckDigest(file, beside);
}

void WarnOfUnusedFlag(const Invocation& invocation, const char* flag) {
  if (!invocation.Has(flag)) return;
  std::fprintf(stderr, "warning: data %s ignores --%s\n",
               invocation.positional[0].c_str(), flag);
}

// Held-out files that --valid misses would be trained on.
absl::Status RefuseHeldOutFiles(const DatasetManifest& manifest,
                                const std::string& valid) {
  if (valid == "none") return absl::OkStatus();
  std::vector<std::string> training;
  for (const DatasetManifest::Shard& shard : manifest.shards) {
    if (shard.split == "train") training.push_back(shard.file);
  }
  if (!valid.empty() && training.size() == manifest.shards.size()) {
    std::fprintf(stderr, "warning: --valid %s matches no file\n",
                 Printable(valid).c_str());
  }
  const std::string mixed = HeldOutWarning(training);
  if (mixed.empty()) return absl::OkStatus();
  return absl::InvalidArgumentError(
      mixed +
      "; let --valid PATTERN match every such file, or pass --valid none to "
      "train on all files");
}

absl::Status Inspect(const Invocation& invocation) {
  WarnOfUnusedFlag(invocation, "vocab");
  WarnOfUnusedFlag(invocation, "valid");
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(const std::vector<std::string> files,
                   FindTokenFiles(fs, invocation.positional[1]));
  // They all lie in one directory.
  ASSIGN_OR_RETURN(const Beside beside,
                   ReadBeside(fs, DirName(files[0]), invocation));
  // One that is broken hides none of the others.
  absl::Status first;
  for (const std::string& path : files) {
    const absl::Status inspected = InspectFile(fs, path, beside, invocation);
    std::fflush(stdout);
    if (inspected.ok()) continue;
    if (files.size() > 1) {
      std::fprintf(stderr, "%s\n", Printable(inspected.message()).c_str());
    }
    first.Update(inspected);
  }
  return first;
}

absl::Status Index(const Invocation& invocation) {
  WarnOfUnusedFlag(invocation, "tokenizer");
  FileSystem* const fs = FileSystem::Posix();
  const std::string& dir = invocation.positional[1];
  const std::string path = JoinPath(dir, kManifestName);
  if (fs->Exists(path)) {
    return absl::AlreadyExistsError(
        absl::StrCat(path, " exists; remove it if the shards have changed"));
  }
  IndexOptions options;
  if (invocation.Has("dtype")) {
    ASSIGN_OR_RETURN(options.dtype, ParseTokenFormat(invocation.Get("dtype")));
  }
  if (invocation.Has("vocab")) {
    ASSIGN_OR_RETURN(options.vocab,
                     ParseCount("vocab", invocation.Get("vocab")));
  }
  options.valid = invocation.Get("valid");
  options.on_file = [](const std::string& file) {
    std::fprintf(stderr, "reading %s\n", Printable(file).c_str());
  };
  ASSIGN_OR_RETURN(const DatasetManifest manifest,
                   IndexTokenFiles(fs, dir, options));
  RETURN_IF_ERROR(RefuseHeldOutFiles(manifest, options.valid));
  const std::string text = ManifestToJson(manifest);
  RETURN_IF_ERROR(WriteFileAtomic(fs, path, text));
  if (invocation.json) {
    std::fputs(text.c_str(), stdout);
    return absl::OkStatus();
  }
  uint64_t tokens[2] = {0, 0};
  uint64_t files[2] = {0, 0};
  for (const DatasetManifest::Shard& shard : manifest.shards) {
    const bool valid = shard.split == "valid";
    tokens[valid] += shard.tokens;
    ++files[valid];
  }
  std::printf(
      "%s: %llu files to train on with %s tokens, %llu for validation "
      "with %s, vocabulary %llu\n",
      Printable(path).c_str(), static_cast<unsigned long long>(files[0]),
      FormatCount(tokens[0]).c_str(), static_cast<unsigned long long>(files[1]),
      FormatCount(tokens[1]).c_str(),
      static_cast<unsigned long long>(manifest.vocab));
  return absl::OkStatus();
}

absl::Status RunData(const Invocation& invocation) {
  const std::string& action = invocation.positional[0];
  if (action == "inspect") return Inspect(invocation);
  if (action == "index") return Index(invocation);
  const std::string nearest = NearestName(action, {"inspect", "index"});
  return absl::InvalidArgumentError(absl::StrCat(
      "data ", action, ": expected inspect or index",
      nearest.empty() ? "" : absl::StrCat("; did you mean ", nearest, "?")));
}

}  // namespace

CommandSpec DataCommand() {
  CommandSpec command;
  command.name = "data";
  command.summary = "inspect token shards, or write their manifest";
  command.positional = {"inspect|index", "PATH"};
  command.flags = {
      {"dtype", "NAME", "id width of headerless files: uint16 or uint32"},
      {"tokenizer", "FILE", "inspect: decode with this tokenizer, or bytes"},
      {"vocab", "N", "index: vocabulary size (default: largest id + 1)"},
      {"valid", "PATTERN",
       "index: validation files, such as *_val_*, or none"}};
  command.details =
      "inspect reads a file, a directory or a quoted pattern in full. It\n"
      "prints the format, token and document counts, id range and first\n"
      "tokens.\n"
      "\n"
      "index writes PATH/dataset.json for the *.bin and *.npy files in PATH.\n"
      "Data leasing needs this manifest.\n";
  command.example =
      "  dilococtl data inspect 'fineweb/*_train_*.bin'\n"
      "  dilococtl data index fineweb --vocab 50257 --valid '*_val_*'\n";
  command.run = RunData;
  return command;
}

}  // namespace diloco
