// Gives an export the tensors of the checkpoint that its run started from. A
// model in memory may stack, join, transpose or rename them, so a record says
// how each is cut from the run's tensors (see README.md). hf_export.cc calls
// PlanExportTensors once, and then WriteExportTensors for each file.
#ifndef COMMON_MODEL_CHECKPOINT_LAYOUT_H_
#define COMMON_MODEL_CHECKPOINT_LAYOUT_H_

#include <atomic>
#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "common/io/file_system.h"
#include "common/model/safetensors.h"

namespace diloco {

inline constexpr char kCheckpointLayoutFile[] = "checkpoint_layout.json";

// A strided copy from a tensor of the run into a tensor of the export.
struct TensorCut {
  absl::Span<const float> source;
  std::vector<int64_t> sizes;
  // Each of these has an offset, and then one stride for each size.
  std::vector<int64_t> read;
  std::vector<int64_t> write;
};

// A tensor of the export. Its values are assembled only when it is written.
struct ExportTensor {
  uint64_t Bytes(WeightType type) const;
  // Returns the tensor's values, for which it fills `buffer` if it must.
  absl::Span<const float> Assemble(std::vector<float>& buffer) const;

  SafetensorsTensor tensor;     // Has no values if either of the next two has.
  std::vector<TensorCut> cuts;  // An element that none of them writes is 0.
  std::vector<float> literal;
  bool keeps_fp32 = false;
};

// Returns the tensors that `record` lists, and those of `run` that it does not
// read. An empty `record` lists none. The result points to the values of `run`.
// Returns INVALID_ARGUMENT if the record is malformed or does not fit `run`.
absl::StatusOr<std::vector<ExportTensor>> PlanExportTensors(
    absl::string_view record, std::span<const SafetensorsTensor> run,
    WeightType type);

// Writes one file. The errors are those of WriteSafetensors. If the values lie
// in the mapping of `mapped`, only a window of them stays in memory.
absl::Status WriteExportTensors(FileSystem* fs, const std::string& path,
                                std::span<const ExportTensor> tensors,
                                WeightType type,
                                const std::atomic<bool>* cancel,
                                ReadableFile* mapped = nullptr);

}  // namespace diloco

#endif  // COMMON_MODEL_CHECKPOINT_LAYOUT_H_
