// Chooses the part of a site's private text that the site validates on, in the
// same way as the coordinator does for the run's text.
#ifndef WORKER_DATA_PRIVATE_VALIDATION_H_
#define WORKER_DATA_PRIVATE_VALIDATION_H_

#include <string>

#include "common/text/document_encoder.h"
#include "worker/data/shard_maker.h"

namespace diloco {

// Returns the content of a validation shard, and adds its documents to those
// that `options` leaves out. The same text always gives the same shard. Returns
// INVALID_ARGUMENT if the text is too short to spare a sequence. `dir` must not
// hold a recipe.
absl::StatusOr<std::string> HoldOutPrivateText(FileSystem* fs,
                                               const NamedText& text,
                                               const TextInputs& inputs,
                                               const std::string& dir,
                                               EncodeOptions& options);

}  // namespace diloco

#endif  // WORKER_DATA_PRIVATE_VALIDATION_H_
