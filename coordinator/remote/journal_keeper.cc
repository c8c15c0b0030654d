#include "coordinator/remote/journal_keeper.h"

#include <algorithm>
#include <string>
#include <utility>

#include "common/base/failing_jobs.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/remote/journal_packing.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/remote/stored_files.h"
#include "coordinator/remote/stored_summary.h"
#include "coordinator/store/partial_journal.h"

namespace diloco {
namespace {

constexpr absl::Duration kLongestRest = absl::Seconds(15);
constexpr absl::Duration kLastSummaryTime = absl::Seconds(5);
// The summary grows with the run, so it is written ever more rarely. Its
// traffic stays below this multiple of the journal's.
constexpr uint64_t kSummaryTraffic = 4;

}  // namespace

JournalKeeper::JournalKeeper(Leadership& leadership,
                             const VersionStore& versions)
    : leadership_(leadership),
      mirror_(leadership.mirror()),
      versions_(versions),
      wake_(mirror_.options().threads),
      thread_(mirror_.options().threads->Start([this] { Loop(); })) {}

JournalKeeper::~JournalKeeper() { Stop(); }

void JournalKeeper::OnCommit() {
  MutexLock lock(&mu_);
  if (IsPackDue(packed_, mirror_.log().size())) wake_.Signal();
}

void JournalKeeper::Stop() {
  {
    MutexLock lock(&mu_);
    if (stopping_.exchange(true)) return;
    wake_.Signal();
  }
  thread_->Join();
  const Leadership::Report report = leadership_.report();
  if (!report.leads || !report.trouble.empty()) return;
  const Instant end = Now() + kLastSummaryTime;
  if (!mirror_.objects().Repair().ok()) return;
  UpdateStoredSummary(mirror_.objects(), mirror_.options().threads,
                      mirror_.log().size(), versions_,
                      [&] { return Now() < end; })
      .IgnoreError();
}

absl::Status JournalKeeper::Pack(const JournalSurvey& survey) {
  packed_ = survey.Packed();
  const uint64_t size = mirror_.log().size();
  if (!IsPackDue(packed_, size)) return absl::OkStatus();
  ASSIGN_OR_RETURN(const NewPack pack,
                   WritePack(mirror_.objects(), survey, size));
  packed_ = pack.last;
  unsummarised_bytes_ += pack.new_bytes;
  if (unsummarised_bytes_ * kSummaryTraffic < summary_bytes_)
    return absl::OkStatus();
  ASSIGN_OR_RETURN(
      summary_bytes_,
      UpdateStoredSummary(mirror_.objects(), mirror_.options().threads,
                          pack.last, versions_, [this] { return !stopping_; }));
  unsummarised_bytes_ = 0;
  return absl::OkStatus();
}

// The status page and the offline tools need the early records, and a repair
// needs the objects.
absl::Status JournalKeeper::CompleteCache(const JournalSurvey& survey) {
  const MirrorOptions& options = mirror_.options();
  for (const auto* ranges : {&survey.packs, &survey.singles}) {
    for (const ObjectRange& range : *ranges) {
      if (stopping_) return absl::CancelledError("asked to stop");
      RETURN_IF_ERROR(mirror_.objects().Fetch(range));
    }
  }
  const uint64_t missing = MissingEarlyRecords(options.fs, options.dir);
  if (missing == 0) return absl::OkStatus();
  StoreLog log(mirror_.objects(), options.threads, {}, JournalObjects::kCache);
  const auto read = [&](const Journal::Visitor& visit) -> absl::Status {
    for (uint64_t sequence = 0; sequence < missing;) {
      if (stopping_) return absl::CancelledError("asked to stop");
      ASSIGN_OR_RETURN(const auto groups, log.ReadNext());
      for (const v1::JournalGroup& group : groups) {
        for (const v1::JournalGroup::Entry& record : group.records())
          RETURN_IF_ERROR(visit({record.type(), ++sequence, record.payload()}));
      }
    }
    return absl::OkStatus();
  };
  return FillInEarlyRecords(options.fs, options.dir, read);
}

absl::Status JournalKeeper::Tend(bool thoroughly) {
  // What a successor has deleted would look like a loss.
  if (leadership_.IsCutOff())
    return absl::UnavailableError("this process may no longer lead");
  ASSIGN_OR_RETURN(const JournalSurvey survey, mirror_.objects().Repair());
  // One kind of damage must not hold up the other work.
  absl::Status status = mirror_.objects().CheckNoGap(survey);
  const bool whole = status.ok();
  if (thoroughly) {
    const MirrorOptions& options = mirror_.options();
    status.Update(TendStoredFiles(*options.bucket, mirror_.log().end(),
                                  options.fs, options.dir));
    // At first, the link is left to the workers that come back.
    if (whole &&
        Now() - started_at_ >=
            std::min(options.location.takeover_after, 2 * kLongestRest))
      status.Update(CompleteCache(survey));
  }
  if (whole) status.Update(Pack(survey));
  return status;
}

void JournalKeeper::Loop() {
  const absl::Duration rest =
      std::min(kLongestRest, mirror_.options().location.takeover_after / 2);
  bool failed = false;
  for (Instant due = Now() + rest;;) {
    {
      MutexLock lock(&mu_);
      while (!stopping_ && Now() < due &&
             (failed || !IsPackDue(packed_, mirror_.log().size())))
        wake_.WaitFor(&mu_, due - Now());
    }
    if (stopping_) return;
    const bool thoroughly = Now() >= due;
    const absl::Status status = Tend(thoroughly);
    if (stopping_) return;
    if (absl::IsAborted(status))
      return leadership_.Depose(status).IgnoreError();
    if (thoroughly) due = Now() + rest;
    // The heartbeat reports an outage.
    if (absl::IsDataLoss(status) || (status.ok() && thoroughly)) {
      leadership_.NoteDamage(status);
    } else if (!status.ok() && !failed && !IsStoreOutage(status)) {
      DILOCO_LOG(WARNING) << "failed to tend the journal in the store; it is "
                             "tried again error=\""
                          << status.message() << "\"";
    }
    if (!IsStoreOutage(status) && !absl::IsDataLoss(status))
      NoteJob("tend the journal in the store", status);
    failed = !status.ok();
  }
}

}  // namespace diloco
