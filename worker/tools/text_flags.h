// Declares the flags that the commands for text have in common.
#ifndef WORKER_TOOLS_TEXT_FLAGS_H_
#define WORKER_TOOLS_TEXT_FLAGS_H_

#include <string>

#include "common/text/document_encoder.h"
#include "worker/tools/flags.h"

namespace diloco {

// Declares the flags of TextOptions. `flags` and `options` must outlive this
// object.
class TextFlags {
 public:
  TextFlags(Flags* flags, TextOptions* options);
  // Completes the options once the flags have been parsed.
  void Finish();

 private:
  Flags* const flags_;
  TextOptions* const options_;
  bool json_lines_ = false;
};

// Does the same for EncodeOptions.
class EncodeFlags {
 public:
  EncodeFlags(Flags* flags, EncodeOptions* options);
  // Returns what ResolveFraming needs.
  absl::StatusOr<Framing> Finish();

 private:
  Flags* const flags_;
  EncodeOptions* const options_;
  TextFlags text_;
  bool per_line_ = false;
  bool per_file_ = false;
  bool bos_ = false;
  std::string separator_;
};

}  // namespace diloco

#endif  // WORKER_TOOLS_TEXT_FLAGS_H_
