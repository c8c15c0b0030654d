// Finds the keys that sign requests to an object store, in the places where
// AWS's own tools look. Keys are never fetched over the network, so roles and
// single sign-on need a credential_process.
#ifndef COMMON_BUCKET_AWS_KEYS_H_
#define COMMON_BUCKET_AWS_KEYS_H_

#include <atomic>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/bucket/aws_profile.h"
#include "common/bucket/bucket.h"

namespace diloco {

// Keeps the keys of FindAwsKeys(file) current.
class AwsKeySource {
 public:
  AwsKeySource(std::string file, const Clock* clock)
      : file_(std::move(file)), clock_(clock) {}

  // Rereads the files if ten seconds have passed, and reruns a
  // credential_process before its keys expire. Call it often, and always from
  // one dedicated thread, because a call may block for a minute. After an error
  // the earlier keys stay in use. UNAVAILABLE means that the process failed but
  // may succeed later.
  absl::Status Refresh();

  // The methods below are thread-safe, and never wait for Refresh.
  AwsKeys keys() const;
  KeyTrouble trouble() const;
  // Ends a credential_process that is running.
  void Stop() { stop_ = true; }

 private:
  absl::Status Reread();
  absl::Status Renew(const std::string& process);
  void Keep(AwsKeys keys);

  const std::string file_;
  const Clock* const clock_;
  std::atomic<bool> stop_ = false;
  Instant read_at_ = -absl::InfiniteDuration();
  std::string process_;  // The command that gave the keys, if one did.
  // The wall time of the next renewal. Wall time also passes while the machine
  // is suspended.
  absl::Time renew_at_ = absl::InfiniteFuture();
  mutable Mutex mu_;
  AwsKeys keys_ ABSL_GUARDED_BY(mu_);
  KeyTrouble trouble_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_BUCKET_AWS_KEYS_H_
