#include "common/base/log_output.h"

#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cstdlib>
#include <map>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/log_stall.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"
#include "common/base/utf8.h"
#include "nlohmann/json.hpp"

namespace diloco {
namespace {

constexpr char kEraseLine[] = "\r\033[K";

std::atomic<bool> g_json_logs{false};

struct StatusLine {
  Mutex mu;
  std::map<const void*, std::string> parts ABSL_GUARDED_BY(mu);
  std::string shown ABSL_GUARDED_BY(mu);
};

StatusLine& TheStatusLine() {
  static auto* const kLine = new StatusLine;
  return *kLine;
}

void WriteStderr(absl::string_view text) {
  const LogWrite marked;
  while (!text.empty()) {
    const ssize_t written = ::write(STDERR_FILENO, text.data(), text.size());
    if (written <= 0) return;
    text.remove_prefix(static_cast<size_t>(written));
  }
}

// Returns 0 when stderr is not a terminal that can erase a line.
size_t TerminalColumns() {
  winsize size = {};
  if (absl::NullSafeStringView(std::getenv("TERM")) == "dumb" ||
      ioctl(STDERR_FILENO, TIOCGWINSZ, &size) != 0) {
    return 0;
  }
  return size.ws_col > 0 ? size.ws_col : 80;
}

// Takes a field's value off the front of `text`: a quoted string, or a word
// without the punctuation that follows it.
absl::string_view TakeFieldValue(absl::string_view& text) {
  const bool quoted = !text.empty() && text.front() == '"';
  if (quoted) text.remove_prefix(1);
  absl::string_view value = text.substr(
      0, quoted ? std::min(text.find("\" "), text.rfind('"')) : text.find(' '));
  text.remove_prefix(value.size());
  return quoted ? value : value.substr(0, value.find_last_not_of(":;,") + 1);
}

nlohmann::ordered_json LogFields(absl::string_view text) {
  nlohmann::ordered_json fields = nlohmann::ordered_json::object();
  while (true) {
    const size_t end = text.find_first_not_of("abcdefghijklmnopqrstuvwxyz_");
    if (end > 0 && end < text.size() && text[end] == '=') {
      const std::string key(text.substr(0, end));
      text.remove_prefix(end + 1);
      fields[key] = std::string(TakeFieldValue(text));
    }
    const size_t space = text.find(' ');
    if (space == absl::string_view::npos) return fields;
    text.remove_prefix(space + 1);
  }
}

// A user's text may contain kLogDetails, and must not hide the rest of a line.
bool EndsWithFields(absl::string_view text) {
  return text.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789_= .-") ==
         absl::string_view::npos;
}

}  // namespace

absl::Status SetLogFormat(absl::string_view name) {
  if (name != "text" && name != "json") {
    return absl::InvalidArgumentError(absl::StrCat(
        "--log-format ", Printable(name), ": must be text or json"));
  }
  g_json_logs = name == "json";
  return absl::OkStatus();
}

std::string JsonLogLine(const LogEntry& entry) {
  const nlohmann::ordered_json json = {
      {"time", std::string(entry.time)},
      {"level", std::string(entry.level)},
      {"component", std::string(entry.component)},
      {"message", std::string(entry.message)},
      {"fields",
       LogFields(absl::StrCat(entry.message, entry.details.empty() ? "" : " ",
                              entry.details))}};
  return json.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
}

std::string TextLogLine(const LogEntry& entry) {
  return absl::StrCat(entry.time, " ", entry.level, " ", entry.component, " ",
                      Printable(absl::StrReplaceAll(
                          entry.message, {{"\n", " "}, {"\r", " "}})));
}

void WriteLogEntry(const LogEntry& entry) {
  std::string message(entry.message);
  LogEntry shown = entry;
  if (const size_t details = message.rfind(kLogDetails);
      details != std::string::npos &&
      EndsWithFields(entry.message.substr(details + 1))) {
    shown.details = entry.message.substr(details + 1);
    message[details] = ' ';
    if (!LogEnabled(LogLevel::kDebug)) message.resize(details);
  }
  shown.message = message;
  const std::string text =
      g_json_logs ? JsonLogLine(shown) : TextLogLine(shown);
  StatusLine& line = TheStatusLine();
  MutexLock lock(&line.mu);
  WriteStderr(absl::StrCat(line.shown.empty() ? "" : kEraseLine, text, "\n",
                           line.shown));
}

void PrintStartupError(absl::string_view message) {
  if (g_json_logs) {
    DILOCO_LOG(ERROR) << message;
  } else {
    WriteStderr(absl::StrCat(message, "\n"));
  }
}

void SetStatusLine(const void* owner, const std::string& text) {
  const size_t columns = TerminalColumns();
  if (g_json_logs || columns == 0) return;
  StatusLine& line = TheStatusLine();
  MutexLock lock(&line.mu);
  line.parts[owner] = text;
  if (text.empty()) line.parts.erase(owner);
  line.shown.clear();
  for (const auto& [key, part] : line.parts) {
    absl::StrAppend(&line.shown, line.shown.empty() ? "" : " | ", part);
  }
  // A line that wraps could not be erased again.
  line.shown.resize(std::min(line.shown.size(), columns - 1));
  WriteStderr(absl::StrCat(kEraseLine, line.shown));
}

}  // namespace diloco
