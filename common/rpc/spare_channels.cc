#include "common/rpc/spare_channels.h"

#include <algorithm>

#include "common/base/logging.h"

namespace diloco {
namespace {

// An answer counts as recent for two heartbeats.
constexpr absl::Duration kRecentAnswer = absl::Seconds(5);
constexpr absl::Duration kFirstPause = absl::Minutes(5);
constexpr absl::Duration kLongestPause = absl::Hours(6);
constexpr absl::Duration kRepeatedWithin = absl::Hours(1);

bool IsReady(const SpareChannels::Channel& channel) {
  return channel->GetState(false) == GRPC_CHANNEL_READY;
}

}  // namespace

std::shared_ptr<SpareChannels> SpareChannels::To(const std::string& target) {
  static Mutex mu;
  static std::map<std::string, std::weak_ptr<SpareChannels>> known;
  MutexLock lock(&mu);
  std::shared_ptr<SpareChannels> spares = known[target].lock();
  if (spares == nullptr)
    known[target] = spares = std::make_shared<SpareChannels>();
  return spares;
}

SpareChannels::Channel SpareChannels::Get(
    const void* owner, size_t lane, const Channel& first,
    const std::function<Channel()>& make) {
  MutexLock lock(&mu_);
  const auto has_failed = [](const auto& entry) {
    return entry.second->GetState(false) == GRPC_CHANNEL_TRANSIENT_FAILURE;
  };
  if (IsReady(first) && std::ranges::any_of(pools_[owner], has_failed)) Close();
  if (Clock::Real()->Now() < closed_until_) return first;
  Channel& channel = pools_[owner][lane];
  if (channel == nullptr) channel = make();
  return channel;
}

void SpareChannels::Release(const void* owner) {
  MutexLock lock(&mu_);
  pools_.erase(owner);
}

void SpareChannels::MakeRoom() {
  MutexLock lock(&mu_);
  for (const auto& [owner, pool] : pools_) {
    for (const auto& [lane, channel] : pool) {
      if (IsReady(channel)) return Close();
    }
  }
}

void SpareChannels::NoteAnswer() {
  MutexLock lock(&mu_);
  answered_at_ = Clock::Real()->Now();
}

void SpareChannels::Close() {
  pools_.clear();
  const Instant now = Clock::Real()->Now();
  if (now > answered_at_ + kRecentAnswer) return;
  pause_ = now < closed_until_ + kRepeatedWithin
               ? std::min(4 * pause_, kLongestPause)
               : kFirstPause;
  closed_until_ = now + pause_;
  DILOCO_LOG(WARNING)
      << "a new connection failed while others were open, as if a firewall "
         "limited them; transfers use one connection each way for "
      << absl::FormatDuration(pause_);
}

}  // namespace diloco
