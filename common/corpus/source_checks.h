// Looks through the local files of a source for faults that must stop a run
// before it trains.
#ifndef COMMON_CORPUS_SOURCE_CHECKS_H_
#define COMMON_CORPUS_SOURCE_CHECKS_H_

#include <string>

#include "absl/status/status.h"
#include "common/corpus/recipe.h"
#include "common/io/file_system.h"

namespace diloco {

// Returns INVALID_ARGUMENT for the first bytes that the source's encoding does
// not allow. It reads all of a small text, and otherwise the beginnings of
// files that are spread over it. `root` holds the files.
absl::Status CheckEncodingOfSource(FileSystem* fs, const RecipeSource& source,
                                   const std::string& root);

// Returns INVALID_ARGUMENT while a secret that a saved source lists is still in
// its place, unless `path`, the entry's path, names that file.
absl::Status CheckSavedSourceForSecrets(FileSystem* fs,
                                        const RecipeSource& source,
                                        const std::string& path);

}  // namespace diloco

#endif  // COMMON_CORPUS_SOURCE_CHECKS_H_
