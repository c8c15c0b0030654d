// A recipe pins the text of a run: its files, how they are read, and how they
// are cut into pieces. A worker turns a piece into a shard, and every worker
// gets the same bytes from it.
#ifndef COMMON_CORPUS_RECIPE_H_
#define COMMON_CORPUS_RECIPE_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/config/text_spec.h"
#include "common/data/data_range.h"
#include "common/text/file_kinds.h"

namespace diloco {

inline constexpr char kRecipeName[] = "recipe.json";
// Workers can also read two files that are not stored: each TextLocation, and
// the id at which masked packing ends a document, or -1. Only a run with
// kTextDefaultsMark has the latter.
inline constexpr char kLocationsName[] = "locations.json";
inline constexpr char kDocumentEndName[] = "document-end";
// A name that exists only if private text is to be read as continuous text.
inline constexpr char kContinuousName[] = "continuous-text";
// A file in a state directory that lets sites choose how their private text is
// read. Runs of 0.6.0 lack it, and so keep their tokens.
inline constexpr char kTextDefaultsMark[] = "inputs/text-defaults";
// A file in a state directory's inputs, which workers can read. It has two
// numbers: the tokens that a site holds out of its private text, and the length
// of a sequence. Sites hold out nothing in a run that began without the file.
inline constexpr char kSiteValidationName[] = "site-validation";
// A name under which workers can read the fingerprints of the documents of
// eval.text, as decimal numbers. It exists only if that text is `strict`.
inline constexpr char kValidationDocumentsName[] = "validation-documents";
inline constexpr size_t kMostTextFiles = 200'000;
inline constexpr size_t kMostPieces = 1'000'000;
inline constexpr double kMostTokensPerByte = 8;
inline constexpr double kTextInParquet = 1.5;  // Bytes for each of the file.

struct RecipeFile {
  std::string name;     // Relative to the source's root.
  uint64_t bytes = 0;   // 0 if the hub does not say.
  uint64_t sample = 0;  // A local file's fingerprint, or ShortHubHash.
  uint32_t parts = 1;
  bool streams = false;  // A part is reached only through those before it.
  // Set only if the content contradicts the name; needs format 3.
  std::optional<FileStorage> stored_as = {};

  FileStorage storage() const {
    return stored_as.has_value() ? *stored_as : StorageOfName(name);
  }
  bool compressed() const { return storage() == FileStorage::kCompressed; }
};

struct RecipeSource {
  TextSpec spec;
  std::string hub;  // OWNER/NAME@COMMIT, or empty for local files.
  bool directory = false;
  bool token_ids = false;
  uint64_t least_bytes = 0;    // Smaller files are grouped up to this size.
  double tokens_per_byte = 0;  // An estimate, for uncompressed text.
  std::vector<RecipeFile> files;
  // `excerpt_tokens` and `held_out` are as in EncodeOptions, and need format 2.
  // A source has its own list if a fork adds it, because the others' shards
  // must not change, or if the run has an eval.text.
  uint32_t excerpt_tokens = 0;
  std::vector<uint64_t> held_out = {};
  // TextOptions::small_reads for the compressed files; needs format 3.
  bool small_reads = false;
  // Invalid bytes make a record malformed; needs format 4. The texts of earlier
  // formats are read with TextOptions::replaces_invalid.
  bool strict = false;
};

struct TextRecipe {
  uint32_t format_version = 1;  // The lowest that its sources allow.
  uint64_t seed = 0;
  uint64_t tokenizer = 0;  // The fingerprint of the tokenizer's files.
  std::vector<RecipeSource> sources;
  std::vector<uint64_t> held_out;  // See EncodeOptions::held_out.
  double bytes_per_token = 0;      // The mean over the validation text.
  int64_t eos_id = -1;             // The separator, if all sources agree.
  // The run draws its pieces as draw_order.h says. Runs that began up to
  // release 0.8.0 take them in the order of PiecesOf.
  bool even_draws = false;
};

// Returns `spec` without the options that cannot change a finished shard.
TextSpec DecisiveOptions(TextSpec spec);

std::string RecipeToJson(const TextRecipe& recipe);
// Returns INVALID_ARGUMENT for a recipe that is malformed, or that could lead a
// reader out of its dataset.
absl::StatusOr<TextRecipe> ParseRecipe(const std::string& json);

// Says where the files of a source lie now. The recipe keeps their first place.
struct TextLocation {
  std::string text;  // The source's name.
  std::string hub;   // See RecipeSource::hub.
  // In the names of the files, `to` replaces the prefix `from`.
  std::string from = {};
  std::string to = {};
  std::string example = {};  // The present name of one file.
};
std::string LocationsToJson(const std::vector<TextLocation>& locations);
absl::StatusOr<std::vector<TextLocation>> ParseLocations(
    const std::string& json);

// A piece is one part of a file, or several whole files in a row.
struct TextPiece {
  uint32_t source = 0;
  uint32_t file = 0;
  uint32_t files = 1;
  uint32_t part = 0;
  // The piece's identity in every run with this source, such as a fork.
  Digest digest = {};
  uint32_t number = 0;  // Its place in PiecesOf.
};
// Returns the pieces in the order that numbers them. That order is
// shuffled, except that the parts of a file that streams stay together.
std::vector<TextPiece> PiecesOf(const TextRecipe& recipe);

// Estimates the bytes of text in a file that may be compressed.
uint64_t TextBytesOf(const RecipeSource& source, const RecipeFile& file);
uint64_t TextBytesOf(const RecipeSource& source, const TextPiece& piece);
// Returns the pieces as the files of a run, with estimated lengths.
std::vector<DataFile> PiecesAsFiles(const TextRecipe& recipe, uint32_t seq_len);

}  // namespace diloco

#endif  // COMMON_CORPUS_RECIPE_H_
