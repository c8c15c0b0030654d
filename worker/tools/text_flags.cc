#include "worker/tools/text_flags.h"

namespace diloco {

void ApplyJsonLines(bool json_lines, const GivenFlags& flags,
                    TextOptions& options) {
  if (json_lines) {
    options.form = DocumentForm::kJsonLines;
    flags.WarnIfSet({"document-per-line", "document-per-file"},
                    "with --json-lines");
  } else if (!options.field.empty()) {
    flags.WarnIfSet({"json-lines"}, "when it is false and --field is given");
  } else {
    options.detect_json = !flags.WasSet("json-lines");
  }
}

absl::StatusOr<Framing> EncodeFlags::Apply(const GivenFlags& flags,
                                           EncodeOptions& options) const {
  if (per_line && per_file) {
    return absl::InvalidArgumentError(
        "choose one of --document-per-line and --document-per-file");
  }
  if (per_line) options.form = DocumentForm::kLines;
  if (per_file) options.form = DocumentForm::kFiles;
  if (!per_line && !per_file && !flags.WasSet("json-lines"))
    options.form = DocumentForm::kContinuous;
  ApplyJsonLines(json_lines, flags, options);
  return Framing{separator,
                 flags.WasSet("bos") ? std::optional(bos) : std::nullopt,
                 flags.WasSet("special-tokens")};
}

}  // namespace diloco
