// The further connections of a process's pools to one coordinator.
//
// A firewall or proxy may limit a host's connections. Spare connections only
// add speed, so all of them close for a while when another cannot be made.
#ifndef COMMON_RPC_SPARE_CHANNELS_H_
#define COMMON_RPC_SPARE_CHANNELS_H_

#include <cstddef>
#include <functional>
#include <map>
#include <memory>
#include <string>

#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/rpc/channel.h"

namespace diloco {

// Thread-safe.
class SpareChannels {
 public:
  using Channel = std::shared_ptr<grpc::Channel>;

  // All transports to `target` share the result.
  static std::shared_ptr<SpareChannels> To(const std::string& target);

  // Returns the channel of `owner`'s lane, or `first` while the pools are
  // closed.
  Channel Get(const void* owner, size_t lane, const Channel& first,
              const std::function<Channel()>& make);
  void Release(const void* owner);
  // Closes the pools if they may be why a necessary connection has failed.
  void MakeRoom();
  // Answered calls tell a limit from an outage.
  void NoteAnswer();

 private:
  void Close() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  Mutex mu_;
  std::map<const void*, std::map<size_t, Channel>> pools_ ABSL_GUARDED_BY(mu_);
  Instant answered_at_ ABSL_GUARDED_BY(mu_) = -absl::InfiniteDuration();
  Instant closed_until_ ABSL_GUARDED_BY(mu_) = -absl::InfiniteDuration();
  absl::Duration pause_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_RPC_SPARE_CHANNELS_H_
