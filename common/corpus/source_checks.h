// Looks through the local files of a source for faults that must stop a run
// before it trains.
#ifndef COMMON_CORPUS_SOURCE_CHECKS_H_
#define COMMON_CORPUS_SOURCE_CHECKS_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "common/corpus/recipe.h"
#include "common/io/file_system.h"
#include "common/text/text_options.h"

namespace diloco {

// Returns INVALID_ARGUMENT if ParseRecipe would refuse the recipe's JSON.
absl::Status CheckRecipe(const TextRecipe& recipe);

// Returns INVALID_ARGUMENT if `options` would misread a local file of a new
// text without an error: a table as plain text, or UTF-8 as another encoding.
absl::Status CheckReadingOfFiles(FileSystem* fs,
                                 const std::vector<std::string>& paths,
                                 const TextOptions& options);

// Does the same for a new source, and also refuses a JSON array, whose cause a
// sample from its middle could not name. `root` holds the files.
absl::Status CheckReadingOfSource(FileSystem* fs, const RecipeSource& source,
                                  const std::string& root);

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
