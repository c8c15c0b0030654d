#include "common/transfer/link_queue.h"

#include <algorithm>
#include <numeric>

#include "common/base/status_macros.h"

namespace diloco {
namespace {

// The longest part of a pause that the pace makes up for.
constexpr absl::Duration kPaceBurst = absl::Milliseconds(20);
// BBR may take a connection for a tenth as fast as it is, for many seconds.
constexpr int kRoundTripsOfRest = 100;
constexpr size_t kMostResting = 3;
constexpr absl::Duration kStreamSample = absl::Milliseconds(500);
// How often a pause checks whether the pace still holds.
constexpr absl::Duration kPauseSlice = absl::Seconds(1);

}  // namespace

LinkQueue::LinkQueue(Clock* clock, Threads* threads, uint64_t max_rate)
    : clock_(clock),
      limit_(max_rate, clock),
      stream_pace_(0, clock),
      changed_(threads) {
  samples_.max_rate = static_cast<double>(max_rate);
}

LinkQueue::Place LinkQueue::NewPlace(uint64_t rank) {
  MutexLock lock(&mu_);
  return {rank, places_++};
}

void LinkQueue::SetWaiting(const Place& place, bool waiting) {
  MutexLock lock(&mu_);
  if (waiting) {
    waiting_.insert(place);
  } else if (waiting_.erase(place) > 0) {
    ++changes_;
    changed_.SignalAll();
  }
}

size_t LinkQueue::WaitingBefore(const Place& place) const {
  MutexLock lock(&mu_);
  return std::distance(waiting_.begin(), waiting_.lower_bound(place));
}

std::optional<LinkQueue::Grant> LinkQueue::TryGrant(const Place& place,
                                                    uint64_t bytes,
                                                    absl::Duration* wait) {
  MutexLock lock(&mu_);
  if (waiting_.lower_bound(place) != waiting_.begin()) return std::nullopt;
  const LinkControl control = ControlOf(samples_);
  const uint64_t in_flight = std::reduce(lanes_.begin(), lanes_.end());
  const bool is_text = place.first == kTextRank;
  const size_t shares = is_text ? 2 : 1;
  if (shares * in_flight >= control.window || shares * grants_ >= kMaxRanges)
    return std::nullopt;
  const Instant now = clock_->Now();
  // An empty link shows that the pace is too low.
  if (in_flight == 0) paced_until_ = std::min(paced_until_, now);
  const absl::Duration owed = std::max(limit_.Take(0), paced_until_ - now);
  if (owed > absl::ZeroDuration()) {
    *wait = std::min(*wait, owed);
    return std::nullopt;
  }
  if (control.pace > 0) {
    paced_until_ = std::max(paced_until_, now - kPaceBurst) +
                   absl::Seconds(static_cast<double>(bytes) / control.pace);
  }
  return OnLane(bytes, is_text ? 0 : IdlestLane(std::nullopt));
}

LinkQueue::Grant LinkQueue::GrantAgain(const Grant& overdue) {
  MutexLock lock(&mu_);
  Grant grant = OnLane(overdue.bytes, IdlestLane(overdue.lane));
  grant.overdue_lane = overdue.lane;
  return grant;
}

// After a loss, one connection may be far slower than the others.
size_t LinkQueue::IdlestLane(std::optional<size_t> overdue_lane) {
  const Instant now = clock_->Now();
  const size_t connections = ControlOf(samples_).connections;
  std::array<uint64_t, kMaxConnections> loads = lanes_;
  if (overdue_lane.has_value()) loads[*overdue_lane] = UINT64_MAX;
  for (const auto& [lane, until] : resting_) {
    if (now < until) loads[lane] = UINT64_MAX;
  }
  size_t idlest = ++next_lane_ % connections;
  for (size_t i = 1; i < connections; ++i) {
    const size_t lane = (next_lane_ + i) % connections;
    if (loads[lane] < loads[idlest]) idlest = lane;
  }
  return idlest;
}

LinkQueue::Grant LinkQueue::OnLane(uint64_t bytes, size_t lane) {
  limit_.Take(bytes);
  lanes_[lane] += bytes;
  ++grants_;
  return {bytes, lane, clock_->Now(), std::nullopt};
}

void LinkQueue::Return(const Grant& grant, uint64_t on_wire, bool arrived) {
  MutexLock lock(&mu_);
  lanes_[grant.lane] -= grant.bytes;
  --grants_;
  returned_at_ = clock_->Now();
  limit_.GiveBack(grant.bytes - std::min(grant.bytes, on_wire));
  if (arrived) samples_.AddRange(grant.bytes, grant.at, returned_at_);
  if (arrived && grant.overdue_lane.has_value()) {
    std::erase_if(resting_, [&](const auto& rest) {
      return rest.first == grant.overdue_lane;
    });
    resting_.emplace_back(
        *grant.overdue_lane,
        returned_at_ + kRoundTripsOfRest * samples_.round_trip);
    if (resting_.size() > kMostResting) resting_.pop_front();
  }
  ++changes_;
  changed_.SignalAll();
}

uint64_t LinkQueue::AwaitChange(uint64_t seen, absl::Duration longest) {
  MutexLock lock(&mu_);
  if (changes_ == seen) changed_.WaitFor(&mu_, longest);
  return changes_;
}

void LinkQueue::StartStream() {
  MutexLock lock(&mu_);
  blocked_at_.reset();
}

// What passes between two waits is what the link carries.
void LinkQueue::MeasureStream(uint64_t bytes, bool blocked) {
  MutexLock lock(&mu_);
  streamed_ += bytes;
  if (!blocked) return;
  const Instant now = clock_->Now();
  if (blocked_at_.has_value()) {
    const absl::Duration took = now - *blocked_at_;
    if (took < kStreamSample) return;
    samples_.stream_rates = {
        static_cast<double>(streamed_) / absl::ToDoubleSeconds(took),
        samples_.stream_rates[0]};
  }
  blocked_at_ = now;
  streamed_ = 0;
}

absl::Status LinkQueue::PaceStream(
    uint64_t bytes, bool blocked,
    absl::FunctionRef<absl::Status(absl::Duration)> pause) {
  MeasureStream(bytes, blocked);
  stream_pace_.SetRate(static_cast<uint64_t>(control().stream_pace));
  const absl::Duration paced = stream_pace_.Take(bytes);
  const absl::Duration limited = limit_.Take(bytes);
  // What passes at a set rate says nothing about the link.
  if (std::max(paced, limited) > absl::ZeroDuration()) StartStream();
  RETURN_IF_ERROR(pause(limited));
  for (absl::Duration left = paced - limited;
       left > absl::ZeroDuration() && control().stream_pace > 0;
       left -= kPauseSlice)
    RETURN_IF_ERROR(pause(std::min(left, kPauseSlice)));
  return absl::OkStatus();
}

void LinkQueue::AddCall(absl::Duration took, bool idle) {
  MutexLock lock(&mu_);
  samples_.AddCall(took, idle);
  stream_pace_.SetRate(static_cast<uint64_t>(ControlOf(samples_).stream_pace));
}

void LinkQueue::ForgetRanges() {
  MutexLock lock(&mu_);
  samples_.ranges = {};
}

LinkControl LinkQueue::control() const {
  MutexLock lock(&mu_);
  return ControlOf(samples_);
}

bool LinkQueue::IdleSince(Instant start) const {
  MutexLock lock(&mu_);
  return grants_ == 0 && returned_at_ <= start;
}

}  // namespace diloco
