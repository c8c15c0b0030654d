#include "worker/sync/device_watch.h"

#include <algorithm>
#include <utility>

#include "absl/time/clock.h"
#include "common/base/exit_codes.h"
#include "common/base/logging.h"

namespace diloco {
namespace {

constexpr int kSlowdown = 10;
constexpr absl::Duration kFirstCallOnGpu = absl::Hours(1);
constexpr absl::Duration kDeviceTick = absl::Milliseconds(200);

void LogHang(const DeviceWatch::Verdict& verdict, bool gpu) {
  const char* const name = gpu ? "the GPU" : "the CPU";
  const int64_t seconds = absl::ToInt64Seconds(verdict.silence);
  if (verdict.kind == DeviceWatch::Verdict::kOutlastsRun) {
    DILOCO_LOG(WARNING) << "the run has finished, so this worker exits "
                           "without waiting for its "
                        << verdict.call << " on " << name;
  } else if (verdict.kind == DeviceWatch::Verdict::kHungOnLeaving) {
    DILOCO_LOG(WARNING) << "this worker is to leave, so it exits without "
                           "waiting for its "
                        << verdict.call << ", which has stood still for "
                        << seconds
                        << " s; check the device. If it was only slow, raise "
                           "island.timeout";
  } else {
    DILOCO_LOG(ERROR) << name << " has not answered for " << seconds
                      << " s (in: " << verdict.call
                      << "); check the device, and start the worker again. If "
                         "it was only slow, raise --island-timeout";
  }
}

}  // namespace

DeviceWatch& DeviceWatch::Global() {
  static auto* const watch = new DeviceWatch;
  return *watch;
}

DeviceWatch::Call::Call(absl::string_view kind, DeviceWatch& watch)
    : watch_(watch) {
  MutexLock lock(&watch_.mu_);
  Caller& caller = watch_.callers_[std::this_thread::get_id()];
  watch_.EndSilence(caller);
  caller.calls.emplace_back(kind);
}

DeviceWatch::Call::~Call() {
  MutexLock lock(&watch_.mu_);
  Caller& caller = watch_.callers_[std::this_thread::get_id()];
  watch_.EndSilence(caller);
  watch_.known_.insert(std::move(caller.calls.back()));
  caller.calls.pop_back();
  if (caller.calls.empty()) watch_.callers_.erase(std::this_thread::get_id());
}

void DeviceWatch::EndSilence(Caller& caller) {
  longest_silence_ =
      std::max(longest_silence_, std::exchange(caller.silence, {}));
}

void DeviceWatch::NoteLife() {
  MutexLock lock(&mu_);
  for (auto& [thread, caller] : callers_) EndSilence(caller);
}

void DeviceWatch::Forget(absl::string_view kind) {
  MutexLock lock(&mu_);
  known_.erase(std::string(kind));
}

void DeviceWatch::SetStage(Stage stage, int exit_code) {
  MutexLock lock(&mu_);
  stage_ = stage;
  exit_code_ = exit_code;
}

DeviceWatch::Stage DeviceWatch::stage() const {
  MutexLock lock(&mu_);
  return stage_;
}

DeviceWatch::Verdict DeviceWatch::Judge(const Caller& caller,
                                        const Limits& limits) const {
  const std::string& call = caller.calls.front();
  if (caller.overtime > limits.after_the_run + 3 * longest_silence_)
    return {Verdict::kOutlastsRun, call, caller.silence, exit_code_};
  absl::Duration limit = 2 * limits.timeout + kSlowdown * longest_silence_;
  if (stage_ != Stage::kTraining && caller.silence > limit)
    return {Verdict::kHungOnLeaving, call, caller.silence, exit_code_};
  if (!known_.contains(call))
    limit += limits.gpu ? kFirstCallOnGpu : absl::InfiniteDuration();
  if (limits.alone && caller.silence > limit)
    return {Verdict::kHung, call, caller.silence, kExitTemporary};
  return {Verdict::kFine, call, caller.silence};
}

DeviceWatch::Verdict DeviceWatch::Tick(absl::Duration time,
                                       const Limits& limits) {
  MutexLock lock(&mu_);
  Verdict verdict;
  for (auto& [thread, caller] : callers_) {
    caller.silence += time;
    caller.overtime = stage_ == Stage::kRunFinished ? caller.overtime + time
                                                    : absl::ZeroDuration();
    if (verdict.kind == Verdict::kFine) verdict = Judge(caller, limits);
  }
  return verdict;
}

void WatchDevice(std::function<DeviceWatch::Limits()> limits,
                 std::function<void(int)> end) {
  std::thread([limits = std::move(limits), end = std::move(end)] {
    DeviceWatch::Verdict verdict;
    absl::Duration next_line = absl::Seconds(30);
    while (verdict.kind == DeviceWatch::Verdict::kFine) {
      absl::SleepFor(kDeviceTick);
      const DeviceWatch::Limits now = limits();
      verdict = DeviceWatch::Global().Tick(kDeviceTick, now);
      if (!now.alone || verdict.silence < next_line) continue;
      next_line *= 3;
      DILOCO_LOG(INFO) << "still computing after "
                       << absl::ToInt64Seconds(verdict.silence)
                       << " s (in: " << verdict.call << ")";
    }
    LogHang(verdict, limits().gpu);
    end(verdict.exit_code);
  }).detach();
}

}  // namespace diloco
