// Turns the name of a model on the Hugging Face hub into a local directory.
// Weights are a separate step, because many commands need none.
//
// DEADLINE_EXCEEDED means that the hub stayed unavailable through all retries.
// Every program then exits with code 75.
#ifndef COMMON_HUB_HUB_H_
#define COMMON_HUB_HUB_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/hub/hub_name.h"
#include "common/io/file_system.h"

namespace diloco {

enum class HubNeed {
  kTokenizer,
  kWeightsLater,  // The caller may call FetchHubWeights afterwards.
  kModel,         // The weights are fetched too, if there are any.
};

// Fetches the configuration and the tokenizer, and returns their directory. If
// the newest commit cannot be fetched, the cached one is used if it is
// complete.
absl::StatusOr<std::string> FetchHubSnapshot(FileSystem* fs,
                                             const HubName& name, HubNeed need);

// Downloads the missing weights into a directory that FetchHubSnapshot
// returned. Does nothing for any other directory.
absl::Status FetchHubWeights(FileSystem* fs, const std::string& dir);
// Does the same without first checking that the built-in trainer has the model.
absl::Status FetchWeightsOfAnyFamily(FileSystem* fs, const std::string& dir);

// The Locate functions resolve the value of a flag. For a hub name they
// download the files and return their directory. A path or an empty value is
// returned as it is.
absl::StatusOr<std::string> LocateTokenizer(FileSystem* fs,
                                            const std::string& value);
absl::StatusOr<std::string> LocateModel(FileSystem* fs,
                                        const std::string& value);

}  // namespace diloco

#endif  // COMMON_HUB_HUB_H_
