#include "coordinator/remote/store_run.h"

#include <sys/stat.h>

#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/bucket/s3_bucket.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr size_t kBootIdBytes = 36;

// Whoever holds the lock of a file knows that its last holder has ended. That
// does not hold for a copy of the file or a clone of the machine, whose path
// and machine id may be the same. A reboot cannot be told from a clone.
std::string IdentifyLock(const std::string& path) {
  struct stat file = {};
  if (stat(path.c_str(), &file) != 0) return RandomBytes(16);
  return absl::StrCat(BootId(), " ", file.st_dev, " ", file.st_ino);
}

absl::StatusOr<std::unique_ptr<StoreRun>> OpenStoreRun(MirrorOptions options) {
  auto store = std::make_unique<StoreRun>();
  ASSIGN_OR_RETURN(store->bucket, OpenS3Bucket(options.location));
  options.bucket = store->bucket.get();
  options.identify_lock = IdentifyLock;
  ASSIGN_OR_RETURN(store->mirror, Mirror::Open(std::move(options)));
  RETURN_IF_ERROR(store->mirror->CatchUp());
  if (!store->mirror->options().of_coordinator &&
      store->mirror->log().end().records() > 0)
    RETURN_IF_ERROR(store->mirror->CopyManifests());
  store->leadership = std::make_unique<Leadership>(*store->mirror);
  return store;
}

}  // namespace

std::string BootId() {
  std::string boot(kBootIdBytes, '\0');
  const auto id =
      FileSystem::Posix()->OpenForRead("/proc/sys/kernel/random/boot_id");
  return id.ok() && (*id)->ReadAt(0, absl::MakeSpan(boot)).ok()
             ? boot
             : RandomBytes(16);
}

absl::StatusOr<std::unique_ptr<StoreRun>> StoreRun::Open(
    const StoreLocation& location, const std::string& dir,
    const std::string& run, bool with_secrets) {
  return OpenStoreRun({.location = location,
                       .dir = dir,
                       .run = run,
                       .with_secrets = with_secrets});
}

absl::StatusOr<std::unique_ptr<StoreRun>> StoreRun::OpenToServe(
    const StoreLocation& location, const std::string& dir,
    const std::string& run) {
  return OpenStoreRun(
      {.location = location, .dir = dir, .run = run, .of_coordinator = true});
}

absl::Status StoreRun::LeadIfIdle() {
  RETURN_IF_ERROR(bucket->Probe(RandomBytes));
  bool told = false;
  return leadership->Acquire({.while_waiting = [&](bool active) {
    if (active) {
      return absl::FailedPreconditionError("a coordinator leads the run in " +
                                           bucket->name() +
                                           "; stop its standbys, and then it");
    }
    if (const std::string trouble = leadership->report().trouble;
        !trouble.empty())
      return absl::UnavailableError(trouble);
    if (!std::exchange(told, true)) {
      DILOCO_LOG(INFO) << "waiting up to "
                       << mirror->options().location.takeover_after
                       << " to see that no coordinator is running";
    }
    return absl::OkStatus();
  }});
}

absl::Status StoreRun::SaveFiles() {
  const v1::JournalPoint before = mirror->log().end();
  // Earlier releases stored the keys in the clear. Naming them deletes them.
  RETURN_IF_ERROR(leadership->Patiently([this] {
    return leadership->SaveFiles({kSettingsFile, kRunFileSettings, kKeepCopy,
                                  kReachCopy, "inputs", kRegistryCopy,
                                  "security/ca.crt", "security/ca.key",
                                  "security/ca.key.enc", "security/fencing.key",
                                  "security/fencing.key.enc"});
  }));
  for (const v1::StoredCopy& copy : before.files()) {
    if (!IsSecretKey(copy.path()) || copy.sha256().empty()) continue;
    // The journal's keeper deletes the object later if this fails.
    bucket->Remove({CopyObject(copy.sha256(), copy.serial())}).IgnoreError();
  }
  return absl::OkStatus();
}

}  // namespace diloco
