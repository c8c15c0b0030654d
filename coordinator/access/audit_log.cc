#include "coordinator/access/audit_log.h"

#include <nlohmann/json.hpp>

#include "common/base/failing_jobs.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"
#include "common/security/certificate.h"

namespace diloco {
namespace {

constexpr int kRefusalsPerMinute = 60;
constexpr uint64_t kRotateAtBytes = 32 << 20;

absl::Status AppendLine(const std::string& path, const std::string& line) {
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(const auto file, fs->OpenForWrite(path));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  RETURN_IF_ERROR(file->WriteAt(size, line + "\n"));
  return size < kRotateAtBytes ? absl::OkStatus()
                               : fs->Rename(path, path + ".1");
}

}  // namespace

AuditLog::AuditLog(std::string dir, Clock* clock, MetricsRegistry* metrics)
    : dir_(std::move(dir)),
      clock_(clock),
      refusals_(metrics->AddCounter("diloco_coordinator_access_refused_total",
                                    "Calls refused for their certificate, role "
                                    "or token. Only with TLS.")) {}

void AuditLog::Allowed(const AuditEntry& entry) {
  MutexLock lock(&mu_);
  Append("audit.log", entry);
}

void AuditLog::Refused(const AuditEntry& entry) {
  refusals_->Increment();
  MutexLock lock(&mu_);
  if (clock_->Now() >= minute_ends_) {
    minute_ends_ = clock_->Now() + absl::Minutes(1);
    refused_this_minute_ = 0;
  }
  if (++refused_this_minute_ <= kRefusalsPerMinute)
    Append("refused.log", entry);
}

void AuditLog::Append(const char* name, const AuditEntry& entry) {
  const nlohmann::json json = {{"at", UtcText(clock_->WallTime())},
                               {"method", entry.method},
                               {"name", entry.name},
                               {"peer", entry.peer},
                               {"detail", entry.detail}};
  const std::string line =
      json.dump(-1, ' ', true, nlohmann::json::error_handler_t::replace);
  const absl::Status written = AppendLine(JoinPath(dir_, name), line);
  NoteJob("write the audit log", written);
  if (!written.ok()) {
    DILOCO_LOG(WARNING) << "audit entry not stored: " << written.message()
                        << ": " << line;
  }
}

}  // namespace diloco
