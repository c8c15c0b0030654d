// Reads trainer.json, the attachment with which `config init` describes a model
// for the trainer `transformers`. README.md lists its keys.
#ifndef COMMON_MODEL_TRANSFORMERS_MODEL_H_
#define COMMON_MODEL_TRANSFORMERS_MODEL_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "common/io/file_system.h"
#include "common/model/model_config.h"

namespace diloco {

inline constexpr char kTrainerAttachment[] = "trainer.json";
// The trainer's name in a run file and on the wire, and its sites' command.
inline constexpr char kTransformersTrainer[] = "transformers";
inline constexpr char kTransformersCommand[] = "python -m diloco.train";

// Sets `transformers`, the vocabulary, the positions and the special ids of
// `model`. Returns INVALID_ARGUMENT, with the key, for a malformed text.
absl::Status ApplyTrainerJson(absl::string_view text, ModelConfig& model);

// Applies the attachment of an initial file or of a saved tensor list. Returns
// NOT_FOUND if there is no such attachment.
absl::Status ApplyTrainerAttachment(FileSystem* fs, const std::string& path,
                                    ModelConfig& model);

// Returns FAILED_PRECONDITION if the initial file has random weights from
// another seed than `seed`.
absl::Status CheckSeedOfInitialFile(FileSystem* fs, const std::string& path,
                                    uint64_t seed);

}  // namespace diloco

#endif  // COMMON_MODEL_TRANSFORMERS_MODEL_H_
