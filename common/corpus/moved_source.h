// Recognises the files of a source at another commit, under another name or in
// a local copy.
#ifndef COMMON_CORPUS_MOVED_SOURCE_H_
#define COMMON_CORPUS_MOVED_SOURCE_H_

#include <string>

#include "common/corpus/source_files.h"

namespace diloco {

// Returns `now` with its files in the order of `pinned`, or says how the two
// differ. `root` holds the files of a local `now`, which are read whole if
// `pinned` is on the hub.
absl::StatusOr<RecipeSource> MatchSource(FileSystem* fs, RecipeSource pinned,
                                         RecipeSource now,
                                         const std::string& root,
                                         const TextNote& note);

// `now` is `pinned`, or a result of MatchSource.
TextLocation LocationOf(const RecipeSource& pinned, const RecipeSource& now);

}  // namespace diloco

#endif  // COMMON_CORPUS_MOVED_SOURCE_H_
