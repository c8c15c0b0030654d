// Encodes TensorBoard event files: a header, followed by any number of events.
// Each is a tensorflow.Event message in a TFRecord frame.
#ifndef COORDINATOR_CLI_TENSORBOARD_H_
#define COORDINATOR_CLI_TENSORBOARD_H_

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/string_view.h"

namespace diloco {

using Scalars = std::vector<std::pair<std::string, double>>;

struct ScalarsAtStep {
  double unix_seconds = 0;
  uint64_t step = 0;
  Scalars scalars;
};

// Holds the steps and values of each tag, in the order of their events.
using TagCurves =
    std::map<std::string, std::vector<std::pair<uint64_t, float>>>;

std::string EventFileHeader(double unix_seconds);

// Returns the bytes of one event, without the scalars that are NaN.
std::string ScalarEvent(double unix_seconds, uint64_t step,
                        const Scalars& scalars);

// Returns events that make TensorBoard forget all earlier points. Its fast
// loader ignores them, but forgets a tag's points when a step is repeated.
std::string PurgeEvents(double unix_seconds);

struct ParsedEvents {
  TagCurves curves;  // Purged points are left out.
  uint64_t good_bytes = 0;
};

// Reads what the functions above have written, up to a torn or damaged event.
ParsedEvents ParseEvents(absl::string_view file);

}  // namespace diloco

#endif  // COORDINATOR_CLI_TENSORBOARD_H_
