// Fuzzes a worker file. The pieces are the file and its overrides, each with
// its key in the first line. Each override is also read as every kind of
// number.
#include "common/config/numbers.h"
#include "tests/fuzz/pieces.h"
#include "worker/config.h"

namespace diloco::fuzz {
namespace {

// A value that `parse` accepts is printed as a text that gives the same value.
template <typename Value, typename Print>
void CheckRoundTrip(std::string (*parse)(absl::string_view, Value*),
                    Print print, const std::string& text) {
  Value value = {}, again = {};
  if (!parse(text, &value).empty()) return;
  const std::string problem = parse(print(value), &again);
  DILOCO_CHECK(problem.empty()) << problem;
  DILOCO_CHECK(again == value);
}

void FuzzNumbers(const std::string& text) {
  CheckRoundTrip(ParseReal, PrintReal, text);
  CheckRoundTrip(ParseBytes, PrintBytes, text);
  CheckRoundTrip(ParseDurationWithUnit, PrintDuration, text);
  CheckRoundTrip(
      ParseCount, [](uint64_t count) { return std::to_string(count); }, text);
}

void FuzzWorkerFile(const Pieces& input) {
  UseFixedEnvironment();
  WorkerOverrides overrides;
  overrides.has_token = true;
  for (const std::string& piece : input.From(1)) {
    const auto [key, value] = Named(piece);
    overrides.values[key] = value;
    FuzzNumbers(value);
  }
  const auto loaded = ParseWorkerConfig("worker.yaml", input[0], overrides);
  if (!loaded.ok()) return;
  const WorkerConfig& config = loaded->config;
  for (const auto& [name, weight] : config.mixture) DILOCO_CHECK(weight > 0);
  DILOCO_CHECK(config.shard.empty() || config.mixture.empty());
  PrintWorkerConfig(config);
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  diloco::fuzz::FuzzWorkerFile({data, size});
  return 0;
}
