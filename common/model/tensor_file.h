// Reads the safetensors file that a run of named tensors starts from. The
// metadata key "diloco.kind.NAME" gives a tensor's kind; the default is
// parameter.
#ifndef COMMON_MODEL_TENSOR_FILE_H_
#define COMMON_MODEL_TENSOR_FILE_H_

#include <map>
#include <string>

#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/io/file_system.h"
#include "common/model/model_config.h"

namespace diloco {

// The state directory keeps the file's tensor list, without values, under this
// name.
inline constexpr char kTensorListFile[] = "tensors.json";

// The directory beside the tensor list that holds the file's attachments.
inline constexpr char kAttachmentDir[] = "files";
// Exports leave out these two attachments. The first holds the checksums for
// CheckFrozenTensors, and the second what diloco.sft has planned for the sites.
inline constexpr char kFrozenAttachment[] = "frozen.json";
inline constexpr char kPlanAttachment[] = "site-plan.json";

// Returns whether `path` names a safetensors file or a saved tensor list,
// rather than a model directory.
bool IsTensorFile(FileSystem* fs, const std::string& path);

// Reads the tensors' names, shapes and kinds, but no values. The tensors are
// sorted by name, with "h.2" before "h.10".
absl::StatusOr<ModelConfig> ReadTensorFileModel(FileSystem* fs,
                                                const std::string& path);

// Returns the content of each attachment by its NAME. An attachment is a
// metadata entry or a tensor that is called "diloco.file.NAME".
absl::StatusOr<std::map<std::string, std::string>> ReadTensorFileAttachments(
    FileSystem* fs, const std::string& path);

// Fills `theta` with the values from element `first` on. If `theta` is empty,
// it only validates all values. Returns INVALID_ARGUMENT, with the value's
// position, if one is not finite.
absl::Status ReadTensorFileValues(FileSystem* fs, const std::string& path,
                                  const Layout& layout, absl::Span<float> theta,
                                  int64_t first = 0);

}  // namespace diloco

#endif  // COMMON_MODEL_TENSOR_FILE_H_
