#include "worker/sync/device_watch.h"

#include <algorithm>
#include <utility>

namespace diloco {
namespace {

constexpr int kSlowdown = 10;
constexpr absl::Duration kFirstCallOnGpu = absl::Hours(1);

}  // namespace

DeviceWatch& DeviceWatch::Global() {
  static auto* const watch = new DeviceWatch;
  return *watch;
}

DeviceWatch::Call::Call(absl::string_view kind, DeviceWatch& watch)
    : watch_(watch) {
  MutexLock lock(&watch_.mu_);
  watch_.NoteLife();
  watch_.calls_.emplace_back(kind);
}

DeviceWatch::Call::~Call() {
  MutexLock lock(&watch_.mu_);
  watch_.NoteLife();
  watch_.known_.insert(std::move(watch_.calls_.back()));
  watch_.calls_.pop_back();
  if (watch_.calls_.empty()) watch_.overtime_ = absl::ZeroDuration();
}

void DeviceWatch::NoteLife() {
  longest_silence_ = std::max(longest_silence_, std::exchange(silence_, {}));
}

void DeviceWatch::Forget(absl::string_view kind) {
  MutexLock lock(&mu_);
  known_.erase(std::string(kind));
}

void DeviceWatch::SetRunFinished(bool finished) {
  MutexLock lock(&mu_);
  finished_ = finished;
}

DeviceWatch::Verdict DeviceWatch::Tick(absl::Duration time,
                                       const Limits& limits) {
  MutexLock lock(&mu_);
  if (calls_.empty()) return {};
  silence_ += time;
  overtime_ = finished_ ? overtime_ + time : absl::ZeroDuration();
  if (overtime_ > limits.after_the_run + 3 * longest_silence_)
    return {Verdict::kOutlastsRun, calls_.front(), silence_};
  absl::Duration limit = 2 * limits.timeout + kSlowdown * longest_silence_;
  if (!known_.contains(calls_.front()))
    limit += limits.gpu ? kFirstCallOnGpu : absl::InfiniteDuration();
  return {silence_ <= limit ? Verdict::kFine : Verdict::kHung, calls_.front(),
          silence_};
}

}  // namespace diloco
