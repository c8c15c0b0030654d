// The keys that sign requests to a store, from where AWS's own tools look. No
// source is on the network: roles and single sign-on need a credential_process.
#ifndef COMMON_BUCKET_AWS_KEYS_H_
#define COMMON_BUCKET_AWS_KEYS_H_

#include <atomic>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/bucket/aws_profile.h"

namespace diloco {

// Takes the keys from `file` if that is not empty. Otherwise it takes the first
// of AWS_ACCESS_KEY_ID and its companions, the shared credentials file and the
// config file. In a file, the profile is AWS_PROFILE or "default".
class AwsKeySource {
 public:
  AwsKeySource(std::string file, const Clock* clock)
      : file_(std::move(file)), clock_(clock) {}

  // Reads the files again every ten seconds, and runs a credential_process
  // before its keys expire. It may take a minute, so call it often on a thread
  // of its own. After an error the earlier keys stay. UNAVAILABLE: the process
  // has failed, but may succeed later. One thread at a time.
  absl::Status Refresh();

  // These are thread-safe, and never wait for Refresh.
  AwsKeys keys() const;
  // Ends a credential_process that is running.
  void Stop() { stop_ = true; }

  // The profile's region, or "" if it has none.
  std::string ProfileRegion() const;

 private:
  absl::Status Renew(const std::string& process);
  void Keep(AwsKeys keys);

  const std::string file_;
  const Clock* const clock_;
  std::atomic<bool> stop_ = false;
  Instant read_at_ = -absl::InfiniteDuration();
  std::string process_;  // The command that gave the keys, if one did.
  // In wall time, which also passes while the machine is suspended.
  absl::Time renew_at_ = absl::InfiniteFuture();
  mutable Mutex mu_;
  AwsKeys keys_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_BUCKET_AWS_KEYS_H_
