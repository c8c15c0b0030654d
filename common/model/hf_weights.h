// Reads parts of the weights in a Hugging Face directory, and validates them.
#ifndef COMMON_MODEL_HF_WEIGHTS_H_
#define COMMON_MODEL_HF_WEIGHTS_H_

#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "common/model/model_config.h"
#include "common/tensor/layout.h"

namespace diloco {

// Works like ReadHfWeights, but fills `values` with only the elements from
// `first` on.
absl::Status ReadHfRange(FileSystem* fs, const std::string& dir,
                         const ModelConfig& config, const Layout& layout,
                         int64_t first, absl::Span<float> values);

// Returns the status that ReadHfWeights would return, but holds only 32 MiB of
// weights in memory at a time.
absl::Status CheckHfWeights(FileSystem* fs, const std::string& dir,
                            const ModelConfig& config, const Layout& layout);

// Returns the record (checkpoint_layout.h) that gives an export the tensors of
// `dir`, or an empty text if it has them without one.
absl::StatusOr<std::string> RecordHfLayout(FileSystem* fs,
                                           const std::string& dir,
                                           const ModelConfig& config);

}  // namespace diloco

#endif  // COMMON_MODEL_HF_WEIGHTS_H_
