// Logs one line of JSON for each join, refusal and operator action.
#ifndef COORDINATOR_ACCESS_AUDIT_LOG_H_
#define COORDINATOR_ACCESS_AUDIT_LOG_H_

#include <string>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/metrics/metrics.h"

namespace diloco {

struct AuditEntry {
  std::string method, peer;
  std::string name;  // Empty if the caller has no valid certificate.
  std::string detail;
};

// AuditLog is thread-safe. Refusals have a file and a rate limit of their own,
// so strangers can neither fill the disk nor push other entries out.
class AuditLog {
 public:
  AuditLog(std::string dir, Clock* clock, MetricsRegistry* metrics);

  void Allowed(const AuditEntry& entry);
  void Refused(const AuditEntry& entry);

 private:
  void Append(const char* name, const AuditEntry& entry)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  const std::string dir_;
  Clock* const clock_;
  Counter* const refusals_;
  Mutex mu_;
  Instant minute_ends_ ABSL_GUARDED_BY(mu_);
  int refused_this_minute_ ABSL_GUARDED_BY(mu_) = 0;
};

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_AUDIT_LOG_H_
