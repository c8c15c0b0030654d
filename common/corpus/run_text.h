// Makes the recipe of a run from the texts that its file names. Reading a few
// pieces checks the options, and yields the validation text.
#ifndef COMMON_CORPUS_RUN_TEXT_H_
#define COMMON_CORPUS_RUN_TEXT_H_

#include <string>
#include <vector>

#include "common/corpus/run_tokenizer.h"
#include "common/corpus/source_files.h"
#include "common/corpus/text_defaults.h"

namespace diloco {

struct RunText {
  TextRecipe recipe;
  // The recipe as it is stored: without `skip_bad`, which a restart may change.
  std::string json;
  std::string sent_json;  // The recipe for workers.
  // The sources as they lie now, and their directories, for OpenLocalFile.
  std::vector<RecipeSource> present;
  std::vector<std::string> roots;
  std::string locations;           // The content of kLocationsName.
  std::string validation;          // A shard, or empty.
  std::vector<TextTraits> traits;  // The traits of the new sources.
};

struct RunTextRequest {
  std::vector<NamedText> texts;
  TokenizerFiles tokenizer;
  int64_t vocab = 0;  // The model's.
  RunScale scale;
  uint64_t seed = 0;
  uint64_t validation_tokens = 0;
  // The sorted fingerprints of eval.text, which new sources leave out.
  std::vector<uint64_t> held_out;
  // The directory of SaveRunText. Its sources are used again if they are still
  // named, so a restart needs no hub, and a fork keeps its trunk's pieces.
  std::string saved;
  // If nothing is saved yet, the texts saved here decide the separator.
  std::string saved_training;
  TextNote note;
  bool uses_own_split = true;    // A dataset's validation split is preferred.
  bool only_validation = false;  // No worker trains on `texts`.
  bool is_chosen = false;        // `texts` leave no option open.
};
// A new source gets the separator and the `special_tokens` that suit it, where
// its entry leaves them open. A saved source keeps its own.
absl::StatusOr<RunText> MakeRunText(FileSystem* fs,
                                    const RunTextRequest& request);

// Checks the first and the last file of each local source.
absl::Status CheckLocalText(FileSystem* fs, const RunText& text);

absl::Status SaveRunText(FileSystem* fs, const RunText& text,
                         const std::string& dir);
// The result has no roots or locations.
absl::StatusOr<RunText> LoadRunText(FileSystem* fs, const std::string& dir);

}  // namespace diloco

#endif  // COMMON_CORPUS_RUN_TEXT_H_
