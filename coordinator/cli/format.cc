#include "coordinator/cli/format.h"

#include "absl/strings/str_format.h"
#include "absl/strings/str_replace.h"
#include "absl/time/time.h"

namespace diloco {

std::string FormatLoss(double loss) {
  return loss == 0 ? "-" : absl::StrFormat("%.4f", loss);
}

std::string FormatWallTime(int64_t unix_ms) {
  if (unix_ms == 0) return "-";
  return absl::FormatTime("%Y-%m-%d%ET%H:%M:%E3SZ",
                          absl::FromUnixMillis(unix_ms), absl::UTCTimeZone());
}

std::string FormatPhase(v1::Phase phase) {
  switch (phase) {
    case v1::PHASE_WAITING:
      return "waiting";
    case v1::PHASE_RUNNING:
      return "running";
    case v1::PHASE_PAUSED:
      return "paused";
    case v1::PHASE_FINISHED:
      return "finished";
    default:
      return "unknown";
  }
}

std::string ShellWord(const std::string& word) {
  if (word.find_first_of(" \t\n!\"#$&'()*;<>?[\\]`{|}~") == std::string::npos)
    return word;
  return "'" + absl::StrReplaceAll(word, {{"'", "'\\''"}}) + "'";
}

}  // namespace diloco
