// Parses run files that tests give as text.
#ifndef TESTS_UNIT_CONFIG_PARSE_RUN_H_
#define TESTS_UNIT_CONFIG_PARSE_RUN_H_

#include <string>

#include "coordinator/config/config.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"

namespace diloco {

inline constexpr char kRunBase[] = R"(run: {name: kjv}
model: {layers: 2, hidden: 64, heads: 4, ffn: 172, vocab: 512}
data: {seq_len: 64}
train: {tokens: 100M, batch_tokens: 512}
)";

// A text that names no preset gets `diloco`, whose values follow no rule, so
// that a test sees only the effect of its own keys.
inline std::string WithPreset(const std::string& text) {
  return text.contains("preset:") ? text : text + "\nsync.preset: diloco\n";
}

inline absl::StatusOr<LoadedRun> Parse(const std::string& text) {
  FaultFileSystem fs;
  return ParseRunConfig(&fs, "run.yaml", WithPreset(text));
}

inline RunConfig Good(const std::string& text) {
  const auto loaded = Parse(text);
  CAPTURE(loaded.status().ToString());
  REQUIRE(loaded.ok());
  return loaded->config;
}

}  // namespace diloco

#endif  // TESTS_UNIT_CONFIG_PARSE_RUN_H_
