#include "worker/data/shard_feeder.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_replace.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/hub/hub_request.h"

namespace diloco {
namespace {

// Returns whether the cause lies in the file or in the right to read it.
bool IsLasting(const absl::Status& status) {
  return absl::IsInvalidArgument(status) || absl::IsDataLoss(status) ||
         absl::IsNotFound(status) || absl::IsOutOfRange(status);
}

// The worker itself notices that it must join again, or that it is ending.
bool IsWorthReporting(const absl::Status& status) {
  return !absl::IsCancelled(status) && !absl::IsUnauthenticated(status);
}

std::string TroubleText(const absl::Status& status) {
  return Printable(
             absl::StrReplaceAll(WithTextKeys(status.message()),
                                 {{"; run the command again", "; retrying"}})
                 .substr(0, 800)) +
         (absl::IsInvalidArgument(status)
              ? ". If only some records are bad, set `skip_bad` in data.text, "
                "and restart the coordinator and the workers"
              : "");
}

}  // namespace

ShardFeeder::ShardFeeder(FileSystem* fs, std::string dir, Read read,
                         int threads)
    : fs_(fs), dir_(std::move(dir)), read_(std::move(read)) {
  for (int i = 0; i < threads; ++i) threads_.emplace_back([this] { Work(); });
}

ShardFeeder::~ShardFeeder() {
  {
    MutexLock lock(&mu_);
    stopping_ = true;
    changed_.SignalAll();
  }
  for (std::thread& thread : threads_) thread.join();
}

TextReport ShardFeeder::Want(const std::vector<TextShard>& shards) {
  MutexLock lock(&mu_);
  if (shards != wanted_) {
    wanted_ = shards;
    Sweep();
  }
  TextReport report;
  for (const TextShard& shard : wanted_) {
    const auto attempt = attempts_.find(shard.piece);
    if (attempt == attempts_.end()) continue;
    const absl::Status& status = attempt->second.result.status();
    if (status.ok()) {
      report.ready.push_back(*attempt->second.result);
      continue;
    }
    if (IsLasting(status)) report.failed.push_back(shard.piece);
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
       fs_->List(dir_).value_or(std::vector<std::string>())) {
    if (name.starts_with("piece-") && !kept.contains(name))
      fs_->Remove(JoinPath(dir_, name)).IgnoreError();
  }
  changed_.SignalAll();
}

const TextShard* ShardFeeder::NextToMake() const {
  const Instant now = Clock::Real()->Now();
  // One thread fetches the recipe for all.
  if (now < quiet_until_ || (maker_ == nullptr && !running_.empty()))
    return nullptr;
  for (const TextShard& shard : wanted_) {
    const auto tried = attempts_.find(shard.piece);
    if (tried != attempts_.end() &&
        (tried->second.result.ok() || now < tried->second.retry_at))
      continue;
    const auto collides = [&shard, maker = maker_.get()](uint32_t other) {
      return other == shard.piece || maker->ShareStream(other, shard.piece);
    };
    if (std::ranges::none_of(running_, collides)) return &shard;
  }
  return nullptr;
}

absl::StatusOr<TextShard> ShardFeeder::Make(const TextShard& wanted) {
  std::shared_ptr<ShardMaker> maker;
  {
    MutexLock lock(&mu_);
    maker = maker_;
  }
  if (maker == nullptr) {
    auto created = ShardMaker::Create(
        fs_, dir_,
        [this](const TextRange& range) { return read_(range, stopping_); });
    // The piece is not to blame.
    if (IsLasting(created.status()))
      return absl::UnavailableError(created.status().message());
    ASSIGN_OR_RETURN(maker, std::move(created));
    MutexLock lock(&mu_);
    maker_ = maker;
    changed_.SignalAll();
  }
  return maker->Make(wanted, stopping_);
}

void ShardFeeder::Record(uint32_t piece, absl::StatusOr<TextShard> result) {
  Attempt& attempt = attempts_[piece];
  if (const absl::Status& status = result.status(); !status.ok()) {
    if (status != attempt.result.status() && IsWorthReporting(status)) {
      DILOCO_LOG(WARNING) << "cannot prepare text, and will try again piece="
                          << piece
                          << " error=" << QuoteText(TroubleText(status));
    }
    const Instant now = Clock::Real()->Now();
    attempt.pause =
        std::min(2 * attempt.pause,
                 IsLasting(status) ? absl::Minutes(10) : absl::Seconds(16));
    attempt.retry_at = now + attempt.pause;
    if (!IsLasting(status)) quiet_until_ = now + attempt.pause / 8;
  }
  attempt.result = std::move(result);
}

void ShardFeeder::Work() {
  InterruptHubCallsOn(&stopping_);
  mu_.Lock();
  while (!stopping_) {
    const TextShard* const next = NextToMake();
    if (next == nullptr) {
      changed_.WaitFor(&mu_, absl::Milliseconds(250));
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
