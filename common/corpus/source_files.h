// Lists the files of a source and cuts them into parts, and reads those on the
// coordinator's disk.
#ifndef COMMON_CORPUS_SOURCE_FILES_H_
#define COMMON_CORPUS_SOURCE_FILES_H_

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "common/corpus/recipe.h"
#include "common/io/file_system.h"

namespace diloco {

using TextNote = std::function<void(const std::string&)>;

// The size of the pieces follows these figures of the run.
struct RunScale {
  uint64_t tokens = 0;
  uint64_t interval_tokens = 0;  // One worker's, in one round.
  uint32_t seq_len = 0;
};

struct ListedSource {
  RecipeSource training;
  std::optional<RecipeSource> validation = {};  // The dataset's own split.
};
absl::StatusOr<ListedSource> ListSource(FileSystem* fs, const NamedText& text,
                                        const RunScale& scale,
                                        const TextNote& note);

// Returns the directory that the names of a local source are relative to.
std::string RootOfSource(const std::string& path, bool directory);

// Warns of pieces that come in order, or are huge. `block_bytes` is the largest
// row group or batch that is known.
void NotePoorPieces(const RecipeSource& source, uint64_t block_bytes,
                    const TextNote& note);

// Opens a file of a local source. Returns DATA_LOSS if it is missing or has
// changed, and OUT_OF_RANGE if the source has no such file. The result holds no
// descriptor, so any number of files can be open.
absl::StatusOr<std::unique_ptr<ReadableFile>> OpenLocalFile(
    FileSystem* fs, const RecipeSource& source, const std::string& root,
    uint32_t file);

}  // namespace diloco

#endif  // COMMON_CORPUS_SOURCE_FILES_H_
