// Handles the run file's `model` section, and the keys that depend on the kind
// of model.
#ifndef COORDINATOR_CONFIG_MODEL_KEYS_H_
#define COORDINATOR_CONFIG_MODEL_KEYS_H_

#include <utility>

#include "absl/strings/string_view.h"
#include "common/config/field_table.h"
#include "coordinator/config/config.h"

namespace diloco {

// Completes and checks `config.model`, once `table` has read the file.
void ResolveModel(FileSystem* fs, FieldTable& table, ConfigErrors& errors,
                  RunConfig& config);

// Returns whether a Hugging Face config.json determines the key.
bool IsShapeKey(absl::string_view key);

// Returns false if `key` belongs to the built-in trainer and the run has a
// Python model of named tensors.
bool KeyApplies(const RunConfig& config, absl::string_view key);
inline constexpr char kLeftToPython[] =
    "does not apply when model.from is a safetensors file: the Python loop "
    "owns the model, optimiser, schedule, data and evaluation";

// Returns whether the run synchronises buffers, such as running variances.
bool HasBuffers(const ModelConfig& model);
// Returns whether buffers travel in the codecs of the weights.
bool RoundsBuffers(const RunConfig& config);

// Returns the codecs of `sync.transfer: fast`, for uploads and downloads. A
// run that rounds buffers keeps 16 bits.
std::pair<Codec, Codec> FastCodecs(const RunConfig& config);

// Returns the number of fragments into which the preset splits this model.
uint32_t DefaultFragments(const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_MODEL_KEYS_H_
