#include "worker/data/shard_feeder.h"

#include <algorithm>
#include <utility>

#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/hub/hub_failure.h"
#include "common/hub/hub_request.h"
#include "worker/data/read_failure.h"

namespace diloco {
namespace {

// A shorter outage is not reported.
constexpr absl::Duration kBriefOutage = absl::Seconds(2);
constexpr absl::Duration kLocationsEvery = absl::Seconds(10);

// The worker itself notices that it must join again, or that it is ending.
bool IsWorthReporting(const absl::Status& status) {
  return !absl::IsCancelled(status) && !absl::IsUnauthenticated(status);
}

std::string TroubleText(const absl::Status& status) {
  return Printable(WithTextKeys(status.message()).substr(0, 800)) +
         (absl::IsInvalidArgument(status)
              ? ". If only some records are bad, set `skip_bad` in data.text, "
                "and restart the coordinator and the workers. Another "
                "`encoding` needs a fork"
              : "");
}

}  // namespace

ShardFeeder::ShardFeeder(FeederOptions options)
    : options_(std::move(options)), read_([this](const TextRange& range) {
        return options_.read(range, stopping_);
      }) {
  for (int i = 0; i < options_.thread_count; ++i)
    threads_.push_back(options_.threads->Start([this] { Work(); }));
}

ShardFeeder::~ShardFeeder() {
  {
    MutexLock lock(&mu_);
    stopping_ = true;
    changed_.SignalAll();
  }
  for (const auto& thread : threads_) thread->Join();
}

absl::StatusOr<TextReport> ShardFeeder::Want(
    const std::vector<TextShard>& shards) {
  MutexLock lock(&mu_);
  RETURN_IF_ERROR(fatal_);
  if (shards != wanted_) {
    wanted_ = shards;
    Sweep();
  }
  TextReport report;
  for (const std::string& outage : outages_) {
    if (report.trouble.empty()) report.trouble = outage;
  }
  for (const TextShard& shard : wanted_) {
    const auto attempt = attempts_.find(shard.piece);
    if (attempt == attempts_.end()) continue;
    const absl::Status& status = attempt->second.result.status();
    if (status.ok()) {
      report.ready.push_back(*attempt->second.result);
      continue;
    }
    if (IsDamage(status)) report.failed.push_back(shard.piece);
    if (report.trouble.empty() && IsWorthReporting(status))
      report.trouble = TroubleText(status);
  }
  if (report.failed.size() > 1)
    absl::StrAppend(&report.trouble, " (", report.failed.size(),
                    " pieces have failed; see the worker's log)");
  return report;
}

Digest ShardFeeder::DigestOf(uint32_t piece) {
  MutexLock lock(&mu_);
  return maker_->DigestOf(piece);
}

void ShardFeeder::Sweep() {
  std::erase_if(attempts_, [&wanted = wanted_](const auto& entry) {
    const auto shard =
        std::ranges::find(wanted, entry.first, &TextShard::piece);
    const absl::StatusOr<TextShard>& made = entry.second.result;
    return shard == wanted.end() ||
           (made.ok() && shard->fingerprint != 0 && *made != *shard);
  });
  std::set<std::string> kept;
  for (const TextShard& shard : wanted_)
    kept.insert(TextShardName(shard.piece));
  for (const uint32_t piece : running_) kept.insert(TextShardName(piece));
  for (const std::string& name :
       options_.fs->List(options_.dir).value_or(std::vector<std::string>())) {
    if (name.starts_with("piece-") && !kept.contains(name))
      options_.fs->Remove(JoinPath(options_.dir, name)).IgnoreError();
  }
  changed_.SignalAll();
}

const TextShard* ShardFeeder::NextToMake() const {
  const Instant now = options_.clock->Now();
  // One thread fetches the recipe for all.
  if (now < quiet_until_ || (maker_ == nullptr && !running_.empty()))
    return nullptr;
  // A text that no thread works on goes first, since a mixture needs them all.
  const TextShard* first = nullptr;
  for (const TextShard& shard : wanted_) {
    const auto tried = attempts_.find(shard.piece);
    if (tried != attempts_.end() &&
        (tried->second.result.ok() || now < tried->second.retry_at))
      continue;
    const auto collides = [&shard, maker = maker_.get()](uint32_t other) {
      return other == shard.piece || maker->ShareStream(other, shard.piece);
    };
    const auto same_text = [&shard, maker = maker_.get()](uint32_t other) {
      return maker->NameOfText(other) == maker->NameOfText(shard.piece);
    };
    if (std::ranges::none_of(running_, same_text)) return &shard;
    if (first == nullptr && std::ranges::none_of(running_, collides))
      first = &shard;
  }
  return first;
}

void ShardFeeder::FollowLocationsIfDue() {
  std::shared_ptr<ShardMaker> maker;
  {
    MutexLock lock(&mu_);
    if (options_.clock->Now() < locations_due_) return;
    locations_due_ = absl::InfiniteDuration();
    maker = maker_;
  }
  maker->FollowLocations(read_).IgnoreError();
  MutexLock lock(&mu_);
  locations_due_ = options_.clock->Now() + kLocationsEvery;
}

bool ShardFeeder::Needs(const std::string& text) const {
  return !stopping_ &&
         std::ranges::any_of(
             wanted_, [&text, maker = maker_.get()](const TextShard& shard) {
               return maker->NameOfText(shard.piece) == text;
             });
}

absl::Status ShardFeeder::Retry(const std::string& text,
                                const std::string& file,
                                absl::FunctionRef<absl::Status()> attempt) {
  MutexLock lock(&mu_);
  const auto outage = outages_.emplace(outages_.end());
  absl::Status status;
  std::optional<HubFailure::Cause> cause;
  Instant since;
  do {
    mu_.Unlock();
    FollowLocationsIfDue();
    status = attempt();
    mu_.Lock();
    if (status.ok() || absl::IsCancelled(status)) break;
    const Instant now = options_.clock->Now();
    const HubFailure::Cause newest =
        HubFailureOf(status).value_or(HubFailure()).cause;
    if (std::exchange(cause, newest) != newest) since = now;
    const ReadVerdict verdict =
        JudgeReadFailure(status, now - since, read_texts_.contains(text));
    const absl::Status named =
        WithContext(verdict.status, absl::StrCat(text, ": ", file));
    if (verdict.action == ReadVerdict::kEndWorker) {
      fatal_.Update({named.code(), "this site cannot read data.text: " +
                                       Printable(named.message())});
      stopping_ = true;
    }
    if (verdict.action != ReadVerdict::kWait) break;
    const Instant until = now + verdict.pause;
    if (until - since > kBriefOutage && IsWorthReporting(status) &&
        std::exchange(*outage, TroubleText(named)).empty()) {
      DILOCO_LOG(WARNING) << "cannot read text, and will try again error="
                          << QuoteText(*outage);
    }
    while (Needs(text) && options_.clock->Now() < until)
      changed_.WaitFor(&mu_, until - options_.clock->Now());
  } while (Needs(text));
  if (status.ok()) read_texts_.insert(text);
  outages_.erase(outage);
  if (status.ok() || Needs(text)) return WithContext(status, file);
  return absl::CancelledError("the text is no longer wanted");
}

absl::StatusOr<TextShard> ShardFeeder::Make(const TextShard& wanted) {
  std::shared_ptr<ShardMaker> maker;
  {
    MutexLock lock(&mu_);
    maker = maker_;
  }
  if (maker == nullptr) {
    auto created =
        ShardMaker::Create(options_.fs, options_.dir, read_,
                           std::bind_front(&ShardFeeder::Retry, this));
    // The piece is not to blame.
    if (IsDamage(created.status()))
      return absl::UnavailableError(created.status().message());
    ASSIGN_OR_RETURN(maker, std::move(created));
    MutexLock lock(&mu_);
    maker_ = maker;
    locations_due_ = options_.clock->Now() + kLocationsEvery;
    changed_.SignalAll();
  }
  absl::StatusOr<TextShard> made = maker->Make(wanted, stopping_);
  RETURN_IF_ERROR(WithContext(made.status(), maker->NameOfText(wanted.piece)));
  return made;
}

void ShardFeeder::Record(uint32_t piece, absl::StatusOr<TextShard> result) {
  Attempt& attempt = attempts_[piece];
  if (const absl::Status& status = result.status(); !status.ok()) {
    if (status != attempt.result.status() && IsWorthReporting(status)) {
      DILOCO_LOG(WARNING) << "cannot prepare text, and will try again piece="
                          << piece
                          << " error=" << QuoteText(TroubleText(status));
    }
    const Instant now = options_.clock->Now();
    attempt.pause =
        std::min(2 * attempt.pause,
                 IsDamage(status) ? absl::Minutes(10) : absl::Seconds(16));
    attempt.retry_at = now + attempt.pause;
    if (!IsDamage(status)) quiet_until_ = now + attempt.pause / 8;
  }
  attempt.result = std::move(result);
}

void ShardFeeder::Work() {
  // In a simulation, the hub keeps its own retries, which wait in real time.
  if (options_.threads == Threads::Real()) LeaveHubRetriesToCaller(&stopping_);
  mu_.Lock();
  while (!stopping_) {
    const TextShard* const next = NextToMake();
    if (next == nullptr) {
      const bool retries =
          options_.clock->Now() < quiet_until_ ||
          std::ranges::any_of(attempts_, [](const auto& entry) {
            return !entry.second.result.ok();
          });
      changed_.WaitFor(&mu_,
                       retries ? absl::Milliseconds(250) : absl::Minutes(1));
      continue;
    }
    const TextShard wanted = *next;
    running_.insert(wanted.piece);
    mu_.Unlock();
    absl::StatusOr<TextShard> made = Make(wanted);
    mu_.Lock();
    running_.erase(wanted.piece);
    Record(wanted.piece, std::move(made));
    Sweep();
  }
  mu_.Unlock();
}

}  // namespace diloco
