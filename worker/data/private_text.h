// Tokenizes a site's own text with the run's tokenizer. The result is an
// ordinary local shard, so none of the text leaves the site.
#ifndef WORKER_DATA_PRIVATE_TEXT_H_
#define WORKER_DATA_PRIVATE_TEXT_H_

#include <string>

#include "worker/data/shard_maker.h"

namespace diloco {

// The validation shard, if there is one, lies beside the training shard.
inline constexpr char kPrivateValidationName[] = "validation.npy";

// Returns the path of the shard, which lies below `dir`. An earlier result is
// used again while the text and the tokenizer are the same, and an interrupted
// call resumes.
absl::StatusOr<std::string> TokenizePrivateText(FileSystem* fs, NamedText text,
                                                const TextInputs& inputs,
                                                const std::string& dir);

}  // namespace diloco

#endif  // WORKER_DATA_PRIVATE_TEXT_H_
