#include "worker/python/bridge/rank_watch.h"

#include <poll.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <csignal>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/time/clock.h"
#include "common/base/shutdown.h"
#include "common/io/file_system.h"
#include "worker/sync/device_watch.h"

namespace diloco {
namespace {

constexpr int kPulseMs = 200;
constexpr absl::Duration kPulse = absl::Milliseconds(kPulseMs);
// The answers of a busy machine come unevenly.
constexpr absl::Duration kAnswerLifetime = absl::Seconds(2);
// One rank may evaluate, save or skip data for far longer than a step takes.
constexpr int kExcusedFactor = 10;
// A process that only writes a log moves far less.
constexpr uint64_t kMinMovedBytes = 1 << 20;

std::set<std::string> TakeAnswers(int socket) {
  std::set<std::string> answers;
  std::array<char, 16> word = {};
  while (true) {
    const ssize_t size = recv(socket, word.data(), word.size(), MSG_DONTWAIT);
    if (size <= 0) return answers;
    answers.emplace(word.data(), size);
  }
}

// Returns so many bytes of a file in /proc, or "" on failure. Such a file
// reports a size of 0, so ReadFile would return nothing.
std::string ReadProcFile(pid_t pid, const char* name, size_t bytes) {
  const auto file =
      FileSystem::Posix()->OpenForRead(absl::StrCat("/proc/", pid, "/", name));
  std::string text(bytes, ' ');
  return file.ok() && (*file)->ReadAt(0, absl::MakeSpan(text)).ok() ? text : "";
}

void CountWhile(bool holds, absl::Duration& time) {
  time = holds ? time + kPulse : absl::ZeroDuration();
}

}  // namespace

void RankWatch::Start(Options options) {
  if (socket_ < 0) return;
  WatchDevice(
      [this, timeout = options.device_timeout] {
        return DeviceWatch::Limits{
            .timeout = is_excused_ ? kExcusedFactor * timeout : timeout};
      },
      [this](int) { KillRank(); });
  std::thread([this, options = std::move(options)] {
    const std::string pulse =
        absl::StrCat(absl::ToDoubleSeconds(options.timeout));
    while (true) {
      send(socket_, pulse.data(), pulse.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
      absl::SleepFor(kPulse);
      const absl::Status verdict = Tick(options);
      if (!verdict.ok()) options.fail(verdict);
    }
  }).detach();
}

absl::Status RankWatch::Tick(const Options& options) {
  const std::set<std::string> answers = TakeAnswers(socket_);
  if (answers.contains("stop")) RequestShutdown();
  if (HasMovedData() || answers.contains("advanced"))
    DeviceWatch::Global().NoteLife();
  CountWhile(answers.empty(), silent_);
  if (!answers.empty() || silent_ > kAnswerLifetime) {
    rank_waits_ = answers.contains("waiting");
  }
  if (!answers.empty() && is_excused_ != answers.contains("excused")) {
    is_excused_ = !is_excused_;
    awaited_ = absl::ZeroDuration();
  }
  // A process that does not answer may be computing with the GIL held.
  CountWhile(!HasRun() && answers.empty(), frozen_);
  CountWhile(!rank_waits_ && options.any_rank_waits(), awaited_);
  const auto verdict = [](const char* what, absl::Duration time) {
    return absl::UnavailableError(absl::StrCat(
        "its Python process has ", what, " for ", absl::FormatDuration(time),
        "; check its node and its file systems, and start the worker again. If "
        "it was only slow, raise island.timeout (DILOCO_ISLAND_TIMEOUT)"));
  };
  if (frozen_ >= options.timeout) return verdict("been frozen", frozen_);
  const absl::Duration patience =
      options.group_timeout * (is_excused_ ? kExcusedFactor : 1);
  if (awaited_ >= std::max(options.timeout, patience)) {
    return verdict("kept the other ranks waiting", awaited_);
  }
  return absl::OkStatus();
}

bool RankWatch::HasRun() {
  // The line is longer than 128 bytes, and has the CPU times before that.
  const std::string now = ReadProcFile(parent_, "stat", 128);
  return now.empty() || std::exchange(counters_, now) != now;
}

bool RankWatch::HasMovedData() {
  // The file begins with the lines "rchar: N" and "wchar: N".
  const std::vector<std::string> words =
      absl::StrSplit(ReadProcFile(parent_, "io", 64), absl::ByAnyChar(" \n"));
  uint64_t bytes_in = 0;
  uint64_t bytes_out = 0;
  if (words.size() < 4 || !absl::SimpleAtoi(words[1], &bytes_in) ||
      !absl::SimpleAtoi(words[3], &bytes_out) ||
      bytes_in + bytes_out < moved_bytes_ + kMinMovedBytes)
    return false;
  moved_bytes_ = bytes_in + bytes_out;
  return true;
}

// No exception or handler can reach a thread that hangs, and it may hold the
// GIL. WatchClient then ends this bridge, and so the site.
void RankWatch::KillRank() const {
  absl::SleepFor(kAnswerLifetime);  // Python passes the log's last line on.
  if (getppid() == parent_) kill(parent_, SIGKILL);
}

absl::Status RankWatch::WhyGone() const {
  // A process that lives keeps this socket open until the bridge has ended.
  pollfd watched = {socket_, POLLRDHUP, 0};
  if (poll(&watched, 1, kPulseMs) > 0 || getppid() != parent_) {
    return absl::UnavailableError(
        "its Python process has died; see its output, and start the worker "
        "again");
  }
  return absl::AbortedError(
      "its Python process has raised an exception; see its output");
}

}  // namespace diloco
