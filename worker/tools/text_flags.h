// Turns the flags that the commands for text have in common into options.
#ifndef WORKER_TOOLS_TEXT_FLAGS_H_
#define WORKER_TOOLS_TEXT_FLAGS_H_

#include <string>

#include "common/text/document_encoder.h"
#include "worker/tools/tool.h"

namespace diloco {

// Completes `options` from the value of --json-lines.
void ApplyJsonLines(bool json_lines, const GivenFlags& flags,
                    TextOptions& options);

// The flags for encoding text that are not fields of EncodeOptions.
struct EncodeFlags {
  bool json_lines = false;
  bool per_line = false;
  bool per_file = false;
  bool bos = false;
  std::string separator;

  // Completes `options`, and returns what PrepareReading needs.
  absl::StatusOr<Framing> Apply(const GivenFlags& flags,
                                EncodeOptions& options) const;
};

}  // namespace diloco

#endif  // WORKER_TOOLS_TEXT_FLAGS_H_
