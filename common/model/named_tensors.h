// Describes a model that is only a list of named tensors, which Python workers
// train. The list is sent and stored as [["NAME", [SIZE, ...], "KIND"], ...],
// where KIND is parameter, embedding or buffer. A worker may end its list with
// an object for CheckFrozenTensors.
#ifndef COMMON_MODEL_NAMED_TENSORS_H_
#define COMMON_MODEL_NAMED_TENSORS_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/model/model_config.h"

namespace diloco {

// The list must fit into one Join message.
inline constexpr size_t kMaxTensorListBytes = 3 << 20;

// Returns INVALID_ARGUMENT if `kind` is unknown.
absl::StatusOr<TensorDecl> DeclareTensor(std::string name,
                                         std::vector<int64_t> shape,
                                         absl::string_view kind);
// Returns INVALID_ARGUMENT if the tensors do not form a valid layout.
absl::StatusOr<ModelConfig> ModelOfTensors(std::vector<TensorDecl> tensors);

std::string TensorListJson(const std::vector<TensorDecl>& tensors);
absl::StatusOr<ModelConfig> ParseTensorList(absl::string_view text);

// Returns the JSON that describes `model` in an export: its tensor list, or
// else a Hugging Face config.json.
std::string ModelJson(const ModelConfig& model);
bool IsTensorList(absl::string_view model_json);
absl::StatusOr<ModelConfig> ParseModelJson(const std::string& name,
                                           absl::string_view text);

// Returns FAILED_PRECONDITION, with the differences, unless a worker with the
// tensors in `list` can train `run`. The built-in trainer passes an empty
// `list`, and only the trainer `transformers` passes its name as `trainer`.
absl::Status CheckWorkerTensors(const ModelConfig& run, absl::string_view list,
                                absl::string_view trainer = "");

// Returns FAILED_PRECONDITION if the run's frozen tensors differ from those in
// a worker's `list`, which must have passed CheckWorkerTensors. Both sides
// describe them as {"NAME": {"PRECISION": CHECKSUM}}. A tensor differs if the
// two sides have precisions in common, and none of those has equal checksums.
absl::Status CheckFrozenTensors(absl::string_view run, absl::string_view list);

}  // namespace diloco

#endif  // COMMON_MODEL_NAMED_TENSORS_H_
