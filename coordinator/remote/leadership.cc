#include "coordinator/remote/leadership.h"

#include <algorithm>
#include <map>
#include <utility>

#include "absl/strings/string_view.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/remote/store_log.h"

namespace diloco {
namespace {

constexpr absl::Duration kLongestLook = absl::Seconds(1);
// A standby that stops on purpose leaves this as its heartbeat.
constexpr char kStandbyLeft[] = "left";

void ListFiles(FileSystem* fs, const std::string& dir, const std::string& name,
               std::vector<std::string>& files) {
  const auto entries = fs->List(JoinPath(dir, name));
  if (!entries.ok()) {
    if (fs->Exists(JoinPath(dir, name))) files.push_back(name);
    return;
  }
  for (const std::string& entry : *entries)
    ListFiles(fs, dir, JoinPath(name, entry), files);
}

}  // namespace

bool IsStoreOutage(const absl::Status& status) {
  return absl::IsUnavailable(status) || absl::IsPermissionDenied(status) ||
         absl::IsResourceExhausted(status);
}

class Leadership::ReplicatedJournal final : public Journal {
 public:
  ReplicatedJournal(Leadership& leadership, std::unique_ptr<Journal> local)
      : leadership_(leadership), local_(std::move(local)) {}

  uint64_t Append(uint32_t type, absl::string_view payload) override {
    v1::JournalGroup::Entry* record = group_.add_records();
    record->set_type(type);
    record->set_payload(std::string(payload));
    return local_->Append(type, payload);
  }

  absl::Status Commit() override {
    if (!group_.records().empty()) leadership_.Queue(std::exchange(group_, {}));
    absl::Status status = leadership_.Flush();
    if (absl::IsAborted(status)) return status;
    if (!status.ok()) return absl::DeadlineExceededError(status.message());
    RETURN_IF_ERROR(local_->Commit());
    // Without it, the next start only reads more.
    leadership_.mirror_.SaveProgress().IgnoreError();
    return absl::OkStatus();
  }

  uint64_t last_sequence() const override { return local_->last_sequence(); }

 private:
  Leadership& leadership_;
  const std::unique_ptr<Journal> local_;
  v1::JournalGroup group_;
};

Leadership::~Leadership() {
  stop_.Stop();
  if (heartbeat_ != nullptr) heartbeat_->Join();
  if (!report().trouble.empty()) return;
  if (report().leads) {
    on_deposed_ = nullptr;
    v1::JournalGroup release;
    release.set_released(true);
    Queue(std::move(release));
    Flush().IgnoreError();
  } else if (claim_ == 0 && announced_at_.has_value()) {
    bucket().Overwrite(kStandbyObject, kStandbyLeft).IgnoreError();
  }
}

Leadership::Report Leadership::report() const {
  MutexLock lock(&mu_);
  return report_;
}

absl::Status Leadership::Noted(absl::Status status) {
  MutexLock lock(&mu_);
  if (IsStoreOutage(status) || absl::IsFailedPrecondition(status)) {
    ++report_.errors;
    if (report_.trouble.empty()) {
      DILOCO_LOG(ERROR)
          << "the store fails; retrying, and nothing is lost error=\""
          << status.message() << "\"";
    }
    report_.trouble = std::string(status.message());
  } else if (status.ok() && !std::exchange(report_.trouble, "").empty()) {
    DILOCO_LOG(INFO) << "the store answers again";
  }
  return status;
}

void Leadership::AnnounceStandby() {
  if (announced_at_.has_value() && Now() - *announced_at_ < BeatEvery()) return;
  announced_at_ = Now();
  bucket()
      .Overwrite(kStandbyObject, ToHex(mirror_.options().random_bytes(8)))
      .IgnoreError();
}

absl::StatusOr<bool> Leadership::Follow(Pulse& leader) {
  const uint64_t before = mirror_.log().end().objects();
  RETURN_IF_ERROR(mirror_.CatchUp());
  const absl::StatusOr<std::string> beat = bucket().Read(kLeaderObject);
  if (!absl::IsNotFound(beat.status())) RETURN_IF_ERROR(beat.status());
  const bool beaten = leader.seen != beat.value_or("");
  const bool first = !std::exchange(leader.seen, beat.value_or("")).has_value();
  if (!beaten && mirror_.log().end().objects() == before) return false;
  leader.changed_at = Now();
  // So that little is left to do at a takeover.
  if (beaten && !first) {
    RETURN_IF_ERROR(mirror_.CopyManifests());
    mirror_.Summarise();
  }
  return !first;
}

bool Leadership::MayClaim(const Candidacy& candidacy, const Pulse& leader) {
  if (!candidacy.may_create && !mirror_.HasRun()) return false;
  const v1::JournalPoint end = mirror_.log().end();
  // This process holds the lock of the directory that `writer` names.
  return end.objects() == 0 || end.released() ||
         end.writer() == mirror_.writer() ||
         Now() - leader.changed_at >= mirror_.options().location.takeover_after;
}

absl::Status Leadership::Patiently(absl::FunctionRef<absl::Status()> attempt) {
  absl::Status status;
  while (IsStoreOutage(status = Noted(attempt()))) {
    if (!stop_.Pause(kLongestLook) || ShutdownRequested())
      return absl::CancelledError("asked to stop");
  }
  return status;
}

absl::Status Leadership::Claim() {
  StoreLog& log = mirror_.log();
  RETURN_IF_ERROR(log.CheckNoGap());
  v1::JournalGroup claim;
  if (log.end().objects() == 0) claim.set_run(mirror_.options().run);
  Queue(std::move(claim));
  // The claim may have been written, so only its outcome ends this.
  RETURN_IF_ERROR(Patiently([&log] { return log.Flush(); }));
  claim_ = log.end().objects();
  return absl::OkStatus();
}

absl::Status Leadership::Acquire(const Candidacy& candidacy) {
  on_deposed_ = candidacy.on_deposed;
  Pulse leader;
  while (claim_ == 0) {
    const absl::StatusOr<bool> active = Follow(leader);
    // Another run's store is no failure of the store.
    absl::Status status = absl::IsFailedPrecondition(active.status())
                              ? active.status()
                              : Noted(active.status());
    if (status.ok() && MayClaim(candidacy, leader)) status = Claim();
    if (claim_ != 0) break;
    if (!status.ok()) {
      if (!IsStoreOutage(status) && !absl::IsAborted(status)) return status;
      // The leader could not write during an outage either.
      leader.changed_at = Now();
    }
    {
      MutexLock lock(&mu_);
      report_.leader_silence = Now() - leader.changed_at;
    }
    RETURN_IF_ERROR(candidacy.while_waiting(active.value_or(false)));
    if (!stop_.Pause(std::min(kLongestLook, BeatEvery())) ||
        ShutdownRequested())
      return absl::CancelledError("asked to stop");
  }
  {
    MutexLock lock(&mu_);
    report_.leads = true;
    report_.leader_silence = absl::ZeroDuration();
  }
  if (announced_at_.has_value())
    bucket().Overwrite(kStandbyObject, kStandbyLeft).IgnoreError();
  heartbeat_ = mirror_.options().threads->Start([this] { KeepBeating(); });
  RETURN_IF_ERROR(Patiently([this] { return mirror_.Adopt(); }));
  return Patiently([this] { return mirror_.CopyManifests(); });
}

void Leadership::Queue(v1::JournalGroup group) {
  group.set_writer(mirror_.writer());
  group.set_nonce(mirror_.options().random_bytes(16));
  mirror_.log().Add(std::move(group));
}

absl::Status Leadership::Depose(absl::Status why) {
  {
    MutexLock lock(&mu_);
    report_.leads = false;
    if (!std::exchange(deposed_, why).ok()) return why;
  }
  stop_.Stop();
  if (on_deposed_) on_deposed_(why);
  return why;
}

absl::Status Leadership::Flush() {
  absl::Status status = Noted(mirror_.log().Flush());
  return absl::IsAborted(status) ? Depose(status) : status;
}

void Leadership::WatchStandby(Pulse& standby) {
  const absl::StatusOr<std::string> beat = bucket().Read(kStandbyObject);
  if (!beat.ok() && !absl::IsNotFound(beat.status())) return;
  const std::string now = beat.value_or(kStandbyLeft);
  const std::optional<std::string> before = std::exchange(standby.seen, now);
  MutexLock lock(&mu_);
  if (now == kStandbyLeft) {
    report_.standby = Report::kNone;
  } else if (before.has_value() && before != now) {
    standby.changed_at = Now();
    report_.standby = Report::kPresent;
  } else if (report_.standby == Report::kPresent &&
             Now() - standby.changed_at > 12 * BeatEvery()) {
    report_.standby = Report::kSilent;
  }
}

void Leadership::KeepBeating() {
  Pulse standby;
  do {
    if (mirror_.log().IsOvertaken().value_or(false)) {
      Depose(TakenOver(bucket())).IgnoreError();
      return;
    }
    const absl::Status beat = Noted(bucket().Overwrite(
        kLeaderObject, ToHex(mirror_.options().random_bytes(8))));
    if (beat.ok()) {
      WatchStandby(standby);
    } else {
      standby.changed_at = Now();
    }
  } while (stop_.Pause(BeatEvery()));
}

std::unique_ptr<Journal> Leadership::Replicate(std::unique_ptr<Journal> local) {
  return std::make_unique<ReplicatedJournal>(*this, std::move(local));
}

absl::Status Leadership::SaveFiles(const std::vector<std::string>& names) {
  const MirrorOptions& options = mirror_.options();
  // An earlier call may have left a group queued.
  RETURN_IF_ERROR(Flush());
  const v1::JournalPoint end = mirror_.log().end();
  std::map<std::string, std::string> stored;
  std::vector<std::string> files;
  for (const std::string& name : names) {
    ListFiles(options.fs, options.dir, name, files);
    for (const v1::StoredCopy& copy : end.files()) {
      if (!copy.sha256().empty() && (copy.path() + "/").starts_with(name + "/"))
        stored[copy.path()] = copy.sha256();
    }
  }
  v1::JournalGroup group;
  for (const std::string& file : files) {
    ASSIGN_OR_RETURN(const std::string content,
                     ReadFile(options.fs, JoinPath(options.dir, file)));
    const Digest digest = Sha256(content);
    if (stored[file] != digest.ToBytes()) {
      RETURN_IF_ERROR(
          Noted(bucket().CreateOrCompare(CopyObject(digest), content)));
      v1::StoredCopy* copy = group.add_files();
      copy->set_path(file);
      copy->set_sha256(digest.ToBytes());
    }
    stored.erase(file);
  }
  for (const auto& [deleted, sha256] : stored)
    group.add_files()->set_path(deleted);
  if (group.files().empty()) return absl::OkStatus();
  Queue(std::move(group));
  return Flush();
}

}  // namespace diloco
