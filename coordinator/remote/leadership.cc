#include "coordinator/remote/leadership.h"

#include <algorithm>
#include <map>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/digest.h"
#include "common/io/disk_watch.h"
#include "common/io/file_system.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/remote/store_log.h"

namespace diloco {
namespace {

constexpr absl::Duration kLongestLook = absl::Seconds(1);
// One slow request must not cost a leader its workers.
constexpr absl::Duration kShortestCutOff = absl::Seconds(10);
// A process that stops on purpose leaves this as its heartbeat.
constexpr char kLeft[] = "left";
// A standby that could not serve writes this and its reason.
constexpr absl::string_view kUnready = "unready: ";
constexpr size_t kMostReasonBytes = 500;
// A standby is given up after this many beats.
constexpr int kSilentBeats = 12;

// A leader that yields has this as its heartbeat. Silence would not do, because
// it may still commit joins and renewals.
std::string YieldOf(const std::string& writer) {
  return "yields " + ToHex(writer);
}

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

// A wrong bucket or region is also what a proxy reports for a while.
bool MayPass(const absl::Status& status) {
  return IsStoreOutage(status) || absl::IsFailedPrecondition(status);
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
    leadership_.NoteCommit(/*pending=*/true);
    if (!group_.records().empty()) leadership_.Queue(std::exchange(group_, {}));
    absl::Status status = leadership_.Flush();
    if (absl::IsAborted(status)) return status;
    if (!status.ok()) return absl::DeadlineExceededError(status.message());
    RETURN_IF_ERROR(local_->Commit());
    // Without it, the next start only reads more.
    leadership_.mirror_.SaveProgress().IgnoreError();
    leadership_.NoteCommit(/*pending=*/false);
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
    // A changed heartbeat makes the standby look closely.
    if (Flush().ok()) bucket().Overwrite(kLeaderObject, kLeft).IgnoreError();
  } else if (claim_ == 0 && announced_at_.has_value()) {
    bucket().Overwrite(kStandbyObject, kLeft).IgnoreError();
  }
}

Leadership::Report Leadership::report() const {
  const uint64_t of_keys = bucket().key_trouble().failures;
  MutexLock lock(&mu_);
  Report report = report_;
  report.errors += of_keys;
  return report;
}

void Leadership::NoteTrouble(const absl::Status& status) {
  MutexLock lock(&mu_);
  const bool known =
      !std::exchange(report_.trouble, std::string(status.message())).empty();
  report_.errors += status.ok() ? 0 : 1;
  if (status.ok() && known) {
    DILOCO_LOG(INFO) << "the store answers again";
  } else if (!status.ok() && !known) {
    DILOCO_LOG(ERROR) << (MayPass(status)
                              ? "the store fails; retrying, and nothing is lost"
                              : "cannot follow the run; retrying")
                      << " error=\"" << status.message() << "\"";
  }
}

absl::Status Leadership::Noted(absl::Status status) {
  if (status.ok() || MayPass(status)) NoteTrouble(status);
  return status;
}

void Leadership::NoteDamage(const absl::Status& status) {
  MutexLock lock(&mu_);
  const std::string damage(status.message());
  if (std::exchange(report_.damage, damage) == damage || status.ok()) return;
  DILOCO_LOG(ERROR) << "the store has lost what another coordinator would need "
                       "error=\""
                    << damage << "\"";
}

void Leadership::NoteCommit(bool pending) {
  MutexLock lock(&mu_);
  if (!pending) {
    committing_since_.reset();
  } else if (!committing_since_.has_value()) {
    committing_since_ = Now();
  }
}

bool Leadership::IsCutOff() const {
  MutexLock lock(&mu_);
  return unsure_since_.has_value() &&
         Now() - *unsure_since_ >=
             std::max(kShortestCutOff,
                      mirror_.options().location.takeover_after);
}

void Leadership::NoteOwnTrouble(const std::string& trouble) {
  MutexLock lock(&mu_);
  if (std::exchange(own_trouble_, trouble).empty()) own_trouble_since_ = Now();
}

bool Leadership::CanWork() const {
  if (IsCutOff() || !DiskStall().empty()) return false;
  MutexLock lock(&mu_);
  return !committing_since_.has_value() ||
         Now() - *committing_since_ < mirror_.options().location.takeover_after;
}

std::string Leadership::WhyYield() const {
  const Instant long_ago = Now() - mirror_.options().location.takeover_after;
  MutexLock lock(&mu_);
  return report_.standby == Report::kPresent && own_trouble_since_ <= long_ago
             ? own_trouble_
             : "";
}

void Leadership::AnnounceStandby(const absl::Status& ready) {
  // A standby that is not ready must not keep hiding one that is.
  const absl::Duration pause = BeatEvery() * (ready.ok() ? 1 : kSilentBeats);
  if (!follows_ || (announced_at_.has_value() && ready == announced_ &&
                    Now() - *announced_at_ < pause))
    return;
  announcement_ = bucket().Overwrite(
      kStandbyObject, ready.ok() ? ToHex(mirror_.options().random_bytes(8))
                                 : absl::StrCat(kUnready, ready.message()));
  if (!announcement_.ok()) return;
  announced_at_ = Now();
  announced_ = ready;
}

absl::StatusOr<bool> Leadership::Follow(Pulse& leader) {
  const uint64_t before = mirror_.log().size();
  const absl::StatusOr<std::string> beat = bucket().Read(kLeaderObject);
  if (!absl::IsNotFound(beat.status())) RETURN_IF_ERROR(beat.status());
  const bool beaten = leader.seen != beat.value_or("");
  RETURN_IF_ERROR(beaten || leader.just_changed ? mirror_.CatchUp()
                                                : mirror_.Glance());
  const bool first = !std::exchange(leader.seen, beat.value_or("")).has_value();
  leader.just_changed = mirror_.log().size() != before;
  if (!beaten && !leader.just_changed) return false;
  leader.changed_at = Now();
  // Summarising now leaves little to do at a takeover.
  if (beaten && !first) mirror_.Summarise();
  return !first;
}

bool Leadership::MayClaim(const Candidacy& candidacy, const Pulse& leader) {
  if (!candidacy.may_create && !mirror_.HasRun()) return false;
  if (!candidacy.could_serve()) return false;
  const v1::JournalPoint end = mirror_.log().end();
  // The leader beats at the pace of its own setting.
  const absl::Duration patience =
      std::max(mirror_.options().location.takeover_after,
               absl::Milliseconds(end.takeover_ms()));
  // If `writer` names this directory, this process holds its lock.
  return end.objects() == 0 || end.released() ||
         end.writer() == mirror_.writer() ||
         leader.seen == YieldOf(end.writer()) ||
         Now() - leader.changed_at >= patience;
}

absl::Status Leadership::Patiently(absl::FunctionRef<absl::Status()> attempt) {
  while (true) {
    absl::Status status = attempt();
    if (status.ok() || IsStoreOutage(status)) NoteTrouble(status);
    if (!IsStoreOutage(status)) return status;
    if (!stop_.Pause(kLongestLook) || ShutdownRequested())
      return absl::CancelledError("asked to stop");
  }
}

// If the claim was written although this fails, the next look finds it, and the
// process then claims again at once.
absl::Status Leadership::Claim(const Candidacy& candidacy) {
  const uint64_t judged = mirror_.log().size();
  mirror_.Reopen();
  RETURN_IF_ERROR(mirror_.CatchUp());
  StoreLog& log = mirror_.log();
  log.DropQueued();
  if (log.size() != judged) return TakenOver(bucket());
  if (absl::Status checked = candidacy.check_run(); !checked.ok())
    return log.IsOvertaken().value_or(false) ? TakenOver(bucket()) : checked;
  v1::JournalGroup claim;
  if (judged == 0) claim.set_run(mirror_.options().run);
  claim.set_takeover_ms(
      absl::ToInt64Milliseconds(mirror_.options().location.takeover_after));
  Queue(std::move(claim));
  RETURN_IF_ERROR(log.Flush());
  claim_ = log.size();
  return absl::OkStatus();
}

absl::Status Leadership::Acquire(const Candidacy& candidacy) {
  on_deposed_ = candidacy.on_deposed;
  Pulse leader;
  for (bool waited = false;; waited |= leader.seen.has_value()) {
    const absl::StatusOr<bool> active = Follow(leader);
    follows_ = active.ok();
    absl::Status status = active.status();
    status.Update(std::exchange(announcement_, absl::OkStatus()));
    if (status.ok() && MayClaim(candidacy, leader)) {
      status = Claim(candidacy);
      // A standby waits for the leader to come back and repair it.
      if (absl::IsDataLoss(status) && candidacy.may_create) return status;
    }
    if (absl::IsCancelled(status)) return status;
    if (!status.ok()) {
      // The leader could not write during an outage either.
      leader.changed_at = Now();
      leader.just_changed = true;
    }
    // Another candidate has come first, or the leader is back.
    if (absl::IsAborted(status)) status = absl::OkStatus();
    // Whoever starts the process still sees an error at the first look.
    if (!waited && !status.ok() && !IsStoreOutage(status)) return status;
    NoteTrouble(status);
    if (claim_ != 0) break;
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
    unsure_since_ = Now();
    report_.leader_silence = absl::ZeroDuration();
  }
  if (announced_at_.has_value())
    bucket().Overwrite(kStandbyObject, kLeft).IgnoreError();
  heartbeat_ = mirror_.options().threads->Start([this] { KeepBeating(); });
  return Patiently([this] { return mirror_.Adopt(); });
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
  const std::string now = beat.value_or(kLeft);
  const std::optional<std::string> before = std::exchange(standby.seen, now);
  if (!before.has_value() && absl::StartsWith(now, kUnready)) {
    // The standby that wrote this may be long gone. If it is not, it writes
    // again.
    bucket().Overwrite(kStandbyObject, kLeft).IgnoreError();
    return;
  }
  MutexLock lock(&mu_);
  if (now == kLeft) {
    report_.standby = Report::kNone;
  } else if (absl::StartsWith(now, kUnready)) {
    // Another standby may be ready, and then writes again in a moment.
    if (report_.standby == Report::kPresent && before != now) return;
    report_.standby = Report::kUnready;
    report_.standby_problem =
        Printable(now.substr(kUnready.size(), kMostReasonBytes));
  } else if (before.has_value() && before != now) {
    standby.changed_at = Now();
    report_.standby = Report::kPresent;
  } else if (report_.standby == Report::kPresent &&
             Now() - standby.changed_at > kSilentBeats * BeatEvery()) {
    report_.standby = Report::kSilent;
  }
}

void Leadership::KeepBeating() {
  Pulse standby;
  bool worked = true, yielded = false;
  do {
    const Instant asked_at = Now();
    const absl::StatusOr<bool> overtaken = mirror_.log().IsOvertaken();
    if (overtaken.value_or(false)) {
      Depose(TakenOver(bucket())).IgnoreError();
      return;
    }
    if (overtaken.ok()) {
      // The reply may have been held up, and any later request may hang.
      MutexLock lock(&mu_);
      unsure_since_ = asked_at;
    }
    const bool works = CanWork();
    if (std::exchange(worked, works) && !works) {
      DILOCO_LOG(WARNING) << "this leader cannot work, and sends no heartbeats "
                             "until it can, so that a standby may take over";
    }
    const std::string why_yield = WhyYield();
    const bool yields = !why_yield.empty();
    if (!std::exchange(yielded, yields) && yields) {
      DILOCO_LOG(WARNING)
          << "this leader cannot work, and yields to its standby cause=\""
          << why_yield << "\"";
    }
    absl::Status status = overtaken.status();
    if (works) {
      status.Update(bucket().Overwrite(
          kLeaderObject, yields ? YieldOf(mirror_.writer())
                                : ToHex(mirror_.options().random_bytes(8))));
    }
    if (works || !status.ok()) Noted(status).IgnoreError();
    if (status.ok()) {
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
  std::erase_if(files, IsSecretKey);
  v1::JournalGroup group;
  for (const std::string& file : files) {
    ASSIGN_OR_RETURN(const std::string content,
                     ReadFile(options.fs, JoinPath(options.dir, file)));
    const Digest digest = Sha256(content);
    if (stored[file] != digest.ToBytes()) {
      v1::StoredCopy* copy = group.add_files();
      copy->set_path(file);
      copy->set_sha256(digest.ToBytes());
      copy->set_serial(end.objects() + 1);
      RETURN_IF_ERROR(Noted(bucket().CreateOrCompare(
          CopyObject(copy->sha256(), copy->serial()), content)));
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
