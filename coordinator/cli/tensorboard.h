// Writes TensorBoard event files: a header, followed by any number of events.
// Each is a tensorflow.Event message in a TFRecord frame.
#ifndef COORDINATOR_CLI_TENSORBOARD_H_
#define COORDINATOR_CLI_TENSORBOARD_H_

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

namespace diloco {

using Scalars = std::vector<std::pair<std::string, double>>;

std::string EventFileHeader(double unix_seconds);

// Returns the bytes of one event, without the scalars that are NaN.
std::string ScalarEvent(double unix_seconds, uint64_t step,
                        const Scalars& scalars);

}  // namespace diloco

#endif  // COORDINATOR_CLI_TENSORBOARD_H_
