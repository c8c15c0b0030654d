#include "worker/tools/text_flags.h"

namespace diloco {

TextFlags::TextFlags(Flags* flags, TextOptions* options)
    : flags_(flags), options_(options) {
  flags->Text("field", &options->field,
              "JSON field or table column to read, such as content or doc.text "
              "(default: text)");
  flags->Text("split", &options->split,
              "split to take from a dataset directory (default: train)");
  flags->Text("subset", &options->subset,
              "configuration of a dataset repository (default: its default)");
  flags->Text("encoding", &options->encoding,
              "encoding of text files, such as cp1252 (default: UTF-8, or as a "
              "byte order mark says)");
  flags->Switch("json-lines", &json_lines_,
                "skip format detection: read JSON Lines, or plain text with "
                "--json-lines=false");
}

void TextFlags::Finish() {
  if (json_lines_) {
    options_->form = DocumentForm::kJsonLines;
    flags_->WarnIfSet({"document-per-line", "document-per-file"},
                      "with --json-lines");
  } else if (!options_->field.empty()) {
    flags_->WarnIfSet({"json-lines"}, "when it is false and --field is given");
  } else {
    options_->detect_json = !flags_->WasSet("json-lines");
  }
}

EncodeFlags::EncodeFlags(Flags* flags, EncodeOptions* options)
    : flags_(flags), options_(options), text_(flags, options) {
  flags->Switch("document-per-line", &per_line_,
                "split documents at every line, not at blank lines");
  flags->Switch("document-per-file", &per_file_,
                "keep each text file whole, as one document");
  flags->Text(
      "separator", &separator_,
      "token to append to each document (default: the tokenizer's end token)");
  flags->Switch("bos", &bos_,
                "put the tokenizer's BOS token before each document");
  flags->Switch("special-tokens", &options->special_tokens,
                "encode text such as </s> as a special token");
  flags->Switch("skip-bad", &options->skip_bad,
                "skip malformed records instead of stopping");
}

absl::StatusOr<Framing> EncodeFlags::Finish() {
  if (per_line_ && per_file_) {
    return absl::InvalidArgumentError(
        "choose one of --document-per-line and --document-per-file");
  }
  if (per_line_) options_->form = DocumentForm::kLines;
  if (per_file_) options_->form = DocumentForm::kFiles;
  text_.Finish();
  return Framing{separator_,
                 flags_->WasSet("bos") ? std::optional(bos_) : std::nullopt};
}

}  // namespace diloco
