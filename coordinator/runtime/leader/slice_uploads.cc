#include "coordinator/runtime/leader/slice_uploads.h"

#include <algorithm>
#include <cmath>
#include <cstdint>
#include <numeric>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/runtime/leader/store_aggregator.h"

namespace diloco {
namespace {

// Limits on what one worker can write in one round.
constexpr uint32_t kMostSliceAttempts = 4;
constexpr int kMostUpdatesOfKey = 16;

// A worker would take PERMISSION_DENIED for the end of its session.
absl::Status ForWorker(const absl::Status& of_store) {
  return of_store.ok() ? of_store : absl::UnavailableError(of_store.message());
}

}  // namespace

// One update on its way. Thread-safe.
class SliceUploads::Pending : public std::enable_shared_from_this<Pending> {
 public:
  Pending(SliceWork& work, SliceManifest manifest, bool sketch, int number,
          Instant now)
      : number(number),
        opened_at(now),
        work_(work),
        sketch_(sketch),
        manifest_(std::move(manifest)),
        stages_(manifest_.slices.size(), kMissing),
        squares_(manifest_.slices.size()) {}

  SliceManifest manifest() const {
    MutexLock lock(&mu_);
    return manifest_;
  }

  void Arrived(size_t index) {
    MutexLock lock(&mu_);
    if (index >= stages_.size() || stages_[index] != kMissing) return;
    stages_[index] = kValidating;
    work_.Validate(manifest_, index, sketch_, weak_from_this(),
                   [this, index, attempt = manifest_.slices[index].attempt](
                       const absl::StatusOr<SliceFigures>& found) {
                     Validated(index, attempt, found);
                   });
  }

  std::vector<WantedSlice> Wanted(Bucket& bucket) const {
    std::vector<WantedSlice> wanted;
    MutexLock lock(&mu_);
    for (uint32_t i = 0; i < stages_.size() && wanted.size() < kUrlBatch; ++i) {
      if (stages_[i] != kMissing) continue;
      const SliceManifest::Entry& slice = manifest_.slices[i];
      wanted.push_back({i, bucket.CreateUrl(SliceObject(manifest_.directory, i,
                                                        slice.attempt),
                                            slice.bytes)});
    }
    return wanted;
  }

  bool OnlyWaits() const {
    MutexLock lock(&mu_);
    return unusable_.ok() && std::ranges::count(stages_, kMissing) == 0 &&
           std::ranges::count(stages_, kValidating) > 0;
  }

  // Nothing while slices are open; an error if the update cannot be used.
  std::optional<absl::StatusOr<UploadSpool::Verified>> Result() const {
    MutexLock lock(&mu_);
    if (!unusable_.ok()) return unusable_;
    if (std::ranges::count(stages_, kGood) < std::ssize(stages_))
      return std::nullopt;
    return UploadSpool::Verified{
        max_abs_,
        std::sqrt(std::accumulate(squares_.begin(), squares_.end(), 0.0)),
        {sums_.begin(), sums_.end()}};
  }

  const int number;  // Among the updates begun under its key.
  const Instant opened_at;

 private:
  enum Stage { kMissing, kValidating, kGood };

  void Validated(size_t index, uint32_t attempt,
                 const absl::StatusOr<SliceFigures>& found) {
    MutexLock lock(&mu_);
    if (stages_[index] != kValidating ||
        manifest_.slices[index].attempt != attempt)
      return;
    stages_[index] = found.ok() ? kGood : kMissing;
    if (found.ok()) {
      max_abs_ = std::max(max_abs_, found->max_abs);
      squares_[index] = found->sum_squares;
      sums_.resize(found->sketch.size());
      for (size_t i = 0; i < sums_.size(); ++i) sums_[i] += found->sketch[i];
    } else if (absl::IsDataLoss(found.status()) &&
               attempt + 1 < kMostSliceAttempts) {
      DILOCO_LOG(WARNING)
          << "a slice is damaged and will be sent again error=\""
          << found.status().message() << "\"";
      ++manifest_.slices[index].attempt;
    } else if (!absl::IsNotFound(found.status())) {
      unusable_.Update(found.status());
    }
  }

  SliceWork& work_;
  const bool sketch_;
  mutable Mutex mu_;
  SliceManifest manifest_ ABSL_GUARDED_BY(mu_);
  std::vector<Stage> stages_ ABSL_GUARDED_BY(mu_);
  // Each slice's sum of squares.
  std::vector<double> squares_ ABSL_GUARDED_BY(mu_);
  // The sketch, summed over the slices.
  std::vector<double> sums_ ABSL_GUARDED_BY(mu_);
  float max_abs_ ABSL_GUARDED_BY(mu_) = 0;
  absl::Status unusable_ ABSL_GUARDED_BY(mu_);
};

absl::StatusOr<std::shared_ptr<SliceUploads::Pending>> SliceUploads::FindOrOpen(
    const UploadKey& key, const UpdateValue& value,
    const std::vector<Digest>& digests, bool sketch) {
  SliceManifest manifest = {
      UploadName(key.fragment, key.round, key.worker, DigestOfBlocks(digests)),
      {value.codec, key.fragment, 0,
       run_.options.layout.fragments[key.fragment].elements},
      {}};
  if (digests.size() != SliceCount(manifest.header.elements)) {
    return absl::InvalidArgumentError(absl::StrCat(
        "an update of fragment ", key.fragment, " has ",
        SliceCount(manifest.header.elements), " slices, not ", digests.size()));
  }
  std::shared_ptr<Pending> known;
  {
    MutexLock lock(&mu_);
    if (const auto found = pending_.find(key); found != pending_.end())
      known = found->second;
  }
  if (known != nullptr && known->manifest().Digests() == digests) return known;
  const int number = known == nullptr ? 1 : known->number + 1;
  if (number > kMostUpdatesOfKey) return nullptr;
  for (size_t i = 0; i < digests.size(); ++i)
    manifest.slices.push_back({digests[i], SliceBytes(manifest.header, i)});

  // Slices may have been sent to an earlier leader.
  Leadership& store = *run_.options.store;
  const absl::StatusOr<Bucket::Page> listed =
      store.bucket().List(manifest.directory + "/");
  RETURN_IF_ERROR(ForWorker(store.Noted(listed.status())));
  std::vector<size_t> present;
  for (const std::string& object : *listed) {
    const auto slice = ParseSliceKey(object);
    if (!slice.has_value() || slice->first >= digests.size()) continue;
    uint32_t& attempt = manifest.slices[slice->first].attempt;
    attempt = std::max(attempt, slice->second);
    present.push_back(slice->first);
  }
  auto pending =
      std::make_shared<Pending>(run_.store->work(), std::move(manifest), sketch,
                                number, run_.options.clock->Now());
  for (const size_t index : present) pending->Arrived(index);

  MutexLock lock(&mu_);
  return pending_[key] = pending;
}

absl::StatusOr<FinishOutcome> SliceUploads::Conclude(const UploadKey& key,
                                                     const UpdateValue& value,
                                                     Pending& pending) {
  const auto result = pending.Result();
  if (!result.has_value())
    return FinishOutcome{UploadVerdict::Kind::kSend, 0, ""};
  absl::Status status = result->status();
  if (status.ok()) {
    status = run_.store->KeepUpdate(
        UploadName(key.fragment, key.round, key.worker, value.digest),
        pending.manifest());
    if (!absl::IsInvalidArgument(status)) RETURN_IF_ERROR(ForWorker(status));
  }
  if (!status.ok())
    return uploads_.Reject(key, value.digest, std::string(status.message()));
  return uploads_.Accept(key, value, **result,
                         run_.options.clock->Now() - pending.opened_at);
}

absl::StatusOr<SlicesOutcome> SliceUploads::Send(const std::string& session,
                                                 const UploadKey& key,
                                                 const UpdateValue& value,
                                                 const SliceReport& report) {
  const std::unique_ptr<UploadTable::Turn> turn = uploads_.TryTurn(key);
  if (turn == nullptr) return SlicesOutcome{.queued = true};
  bool sketch = false;
  ASSIGN_OR_RETURN(const UploadVerdict verdict,
                   uploads_.Judge(key, value, &sketch));
  if (verdict.kind != UploadVerdict::Kind::kSend || report.digests.empty())
    return SlicesOutcome{verdict.kind, verdict.reason};

  ASSIGN_OR_RETURN(const std::shared_ptr<Pending> pending,
                   FindOrOpen(key, value, report.digests, sketch));
  if (pending != nullptr) {
    for (const uint32_t index : report.sent) pending->Arrived(index);
  }
  ASSIGN_OR_RETURN(
      const FinishOutcome outcome,
      pending == nullptr
          ? uploads_.Reject(
                key, value.digest,
                "too many different updates were begun for this round")
          : Conclude(key, value, *pending));
  if (pending == nullptr || outcome.kind != UploadVerdict::Kind::kSend)
    return SlicesOutcome{outcome.kind, outcome.reason};
  std::vector<WantedSlice> wanted =
      pending->Wanted(run_.options.store->bucket());
  if (!wanted.empty()) return SlicesOutcome{.wanted = std::move(wanted)};
  // As with a slot, the round's deadline allows for the wait.
  uploads_.NoteSlot(key, /*admitted=*/false);
  MutexLock lock(&mu_);
  validating_[{key.fragment, key.round, session}] = {key, pending};
  return SlicesOutcome{.queued = true};
}

bool SliceUploads::IsValidating(const std::string& session, uint32_t fragment,
                                uint64_t round) {
  Validating found;
  {
    MutexLock lock(&mu_);
    const auto entry = validating_.find({fragment, round, session});
    if (entry == validating_.end()) return false;
    found = entry->second;
  }
  const std::shared_ptr<Pending> pending = found.pending.lock();
  if (pending == nullptr || !pending->OnlyWaits()) return false;
  uploads_.NoteSlot(found.key, /*admitted=*/false);
  return true;
}

void SliceUploads::OnDurable(const Fact& fact) {
  const auto* closed = std::get_if<RoundClosed>(&fact);
  if (closed == nullptr) return;
  MutexLock lock(&mu_);
  const UploadKey first = {closed->fragment, 0, ""},
                  end = {closed->fragment, closed->round + 1, ""};
  pending_.erase(pending_.lower_bound(first), pending_.lower_bound(end));
  validating_.erase(validating_.lower_bound(first),
                    validating_.lower_bound(end));
}

}  // namespace diloco
