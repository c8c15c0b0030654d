#include "coordinator/serving_plan.h"

#include <cstdint>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/clock.h"
#include "common/base/host_port.h"
#include "common/base/logging.h"
#include "common/base/quantities.h"
#include "common/base/status_macros.h"
#include "common/config/expand.h"
#include "common/io/file_system.h"
#include "common/rpc/server.h"
#include "coordinator/access/access_control.h"
#include "coordinator/access/recovery_key.h"
#include "coordinator/store/state_dir.h"

namespace diloco {

std::vector<std::string> HostsToCertify(const RunConfig& config) {
  std::vector<std::string> hosts = config.security.hosts;
  const std::string host = HostOfAddress(config.listen.control);
  if (host != "0.0.0.0" && host != "::") hosts.push_back(host);
  return hosts;
}

absl::Status UnlockKeys(const RunConfig& config, bool new_ca) {
  if (config.security.tls == TlsMode::kOff) return absl::OkStatus();
  // A backup must not get the keys in the clear.
  RETURN_IF_ERROR(CheckMayGoOn(FileSystem::Posix(), config.state.dir));
  absl::Status decrypted = DecryptKeys(config.state.dir);
  if (!absl::IsFailedPrecondition(decrypted)) return decrypted;
  if (!new_ca) {
    return absl::FailedPreconditionError(absl::StrCat(
        decrypted.message(),
        ". If that key is lost, start one coordinator once with --new-ca, and "
        "invite every site again"));
  }
  RETURN_IF_ERROR(ReplaceKeys(config.state.dir));
  DILOCO_LOG(WARNING) << "--new-ca has replaced the run's keys. Under `tls: "
                         "auto`, each site must delete scratch/credentials, "
                         "and needs a new invitation";
  return absl::OkStatus();
}

absl::StatusOr<ServingPlan> PlanServing(const RunConfig& config,
                                        const std::string& control) {
  const absl::StatusOr<std::string> url = ExpandVariables(config.notify_url);
  RETURN_IF_ERROR(WithContext(url.status(), "notify.url"));
  RETURN_IF_ERROR(CheckMayServe(config));
  RETURN_IF_ERROR(CheckCanListen(control));
  RETURN_IF_ERROR(CheckMayGoOn(FileSystem::Posix(), config.state.dir));
  ServingPlan plan = {*url, config.security, std::nullopt};
  if (config.security.tls == TlsMode::kOff) return plan;
  plan.security.hosts = HostsToCertify(config);
  ASSIGN_OR_RETURN(plan.authority,
                   AccessControl::Preview(plan.security, config.state.dir,
                                          Clock::Real()->WallTime()));
  return plan;
}

absl::Status CheckCacheDisk(const RunConfig& config) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string& dir = config.state.dir;
  // The message leaves out the free bytes, so that it stays the same.
  if (fs->FreeBytes(dir).value_or(UINT64_MAX) < config.keep.free_space) {
    return absl::ResourceExhaustedError(
        absl::StrFormat("%s has less free space than the %s of keep.free_space",
                        dir, FormatBytes(config.keep.free_space)));
  }
  // A standby writes only what the leader commits, which may be nothing for
  // hours.
  const std::string path = JoinPath(dir, "STANDBY");
  ASSIGN_OR_RETURN(const auto file, fs->OpenForWrite(path));
  absl::Status written = file->WriteAt(0, "\n");
  fs->Remove(path).IgnoreError();
  return written;
}

}  // namespace diloco
