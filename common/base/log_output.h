// Writes log lines to stderr as text or JSON, and keeps them above the status
// line of a terminal.
#ifndef COMMON_BASE_LOG_OUTPUT_H_
#define COMMON_BASE_LOG_OUTPUT_H_

#include <string>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"

namespace diloco {

// Selects "text" (the default) or "json". Any other name is INVALID_ARGUMENT.
absl::Status SetLogFormat(absl::string_view name);

// Separates a message from further fields that only programs and developers
// need. The message has them at the debug level, and JSON's "fields" always.
inline constexpr char kLogDetails[] = "\x1f";

struct LogEntry {
  absl::string_view time;
  absl::string_view level;
  absl::string_view component;
  absl::string_view message;
  absl::string_view details = "";  // Further fields, for JSON only.
};

// Returns one JSON object without a line break. The key=value pairs of the
// message are repeated under "fields", always as strings.
std::string JsonLogLine(const LogEntry& entry);
std::string TextLogLine(const LogEntry& entry);

// Writes the entry as one line in the selected format. Thread-safe.
void WriteLogEntry(const LogEntry& entry);

// Prints the reason why a daemon cannot start: verbatim for people, or as an
// error entry when the format is JSON.
void PrintStartupError(absl::string_view message);

// Sets the part of the status line that belongs to `owner`. Empty text removes
// it. Does nothing unless stderr is a terminal that shows text. Thread-safe.
void SetStatusLine(const void* owner, const std::string& text);

}  // namespace diloco

#endif  // COMMON_BASE_LOG_OUTPUT_H_
