#include "worker/runtime/versions.h"

#include <algorithm>
#include <deque>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/spare_file.h"
#include "common/model/initialiser.h"

namespace diloco {
namespace {

std::optional<RemoteFile> NamedChange(const FragmentView& seen,
                                      std::optional<uint64_t> have) {
  if (!seen.change_digest.has_value() || have != seen.version - 1)
    return std::nullopt;
  return RemoteFile{.version = seen.version,
                    .bytes = seen.change_bytes,
                    .digest = *seen.change_digest,
                    .result_digest = seen.digest};
}

Trainer::MergeMode TrainerMode(MergeEffect::Mode mode) {
  if (mode == MergeEffect::Mode::kCarry) return Trainer::MergeMode::kCarry;
  return mode == MergeEffect::Mode::kMix ? Trainer::MergeMode::kMix
                                         : Trainer::MergeMode::kMixTaken;
}

}  // namespace

absl::StatusOr<std::string> Inbox::Fetch(const Digest& digest, uint64_t bytes,
                                         const std::string& name) const {
  const std::string path = JoinPath(s_.options.scratch, name);
  const Link::Transfer transfer(s_.link.get(), Link::Transfer::Kind::kDownload,
                                0, ~0ull);
  RETURN_IF_ERROR(
      s_.options.port->Download(digest, bytes, path, transfer.cancel()));
  return path;
}

Inbox::Fetching Inbox::FetchFiles(uint32_t fragment,
                                  std::optional<uint64_t> have,
                                  std::optional<RemoteFile> named,
                                  Threads* threads) const {
  const auto fetch = [&]() -> absl::StatusOr<std::vector<Fetched>> {
    ASSIGN_OR_RETURN(const std::vector<RemoteFile> files,
                     named.has_value()
                         ? std::vector(1, *named)
                         : s_.options.port->Resolve(fragment, have));
    const size_t at_once = threads != nullptr && files.size() > 1 ? 2 : 1;
    std::vector<Fetched> fetched;
    std::deque<Job<absl::StatusOr<std::string>>> jobs;
    for (size_t next = 0; fetched.size() < files.size(); jobs.pop_front()) {
      for (; next < files.size() && jobs.size() < at_once; ++next) {
        const RemoteFile& file = files[next];
        const std::string name =
            absl::StrCat(file.image ? "theta-" : "change-", fragment, "-", next,
                         file.image ? ".image" : ".blob");
        jobs.emplace_back(
            at_once > 1 ? threads : nullptr,
            [=, this] { return Fetch(file.digest, file.bytes, name); }, [] {});
      }
      ASSIGN_OR_RETURN(const std::string path, jobs.front().Take());
      fetched.push_back({files[fetched.size()], path});
    }
    return fetched;
  };
  const Instant begin = s_.options.clock->Now();
  absl::StatusOr<std::vector<Fetched>> files = fetch();
  if (std::exchange(named, std::nullopt) && absl::IsNotFound(files.status()))
    files = fetch();
  if (absl::IsDataLoss(files.status()) && have.has_value()) {
    DILOCO_LOG(WARNING) << "a change is damaged; trying the snapshot error=\""
                        << files.status().message() << "\"";
    have.reset();
    files = fetch();
  }
  const Instant now = s_.options.clock->Now();
  return {std::move(files), now - begin, now};
}

absl::StatusOr<PartReader> Inbox::Open(uint32_t fragment,
                                       const std::string& path) const {
  ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> raw,
                   s_.options.fs->OpenForRead(path));
  ASSIGN_OR_RETURN(PartReader reader, PartReader::Open(std::move(raw), path));
  if (reader.header().fragment != fragment ||
      reader.header().elements != s_.layout.fragments[fragment].elements) {
    return absl::DataLossError(
        absl::StrCat(path, ": ", reader.header().elements,
                     " elements of fragment ", reader.header().fragment,
                     " are not fragment ", fragment, " of the model's layout"));
  }
  return reader;
}

void Inbox::HashAhead(uint32_t fragment, std::vector<Fetched>& files) const {
  if (files.empty() || files[0].file.image) return;
  // Applying the file meets any error again, and reports it.
  absl::StatusOr<PartReader> change = Open(fragment, files[0].path);
  if (!change.ok()) return;
  const absl::StatusOr<Digest> digest =
      s_.trainer->DigestAfter(fragment, *change);
  if (!digest.ok()) return;
  files[0].digest_after = *digest;
  files[0].opened = std::make_shared<const PartReader>(*std::move(change));
}

absl::Status Inbox::ApplyFile(uint32_t fragment, const Fetched& fetched,
                              const MergeEffect& effect) {
  const Trainer::MergeMode mode = TrainerMode(effect.mode);
  const float mix = effect.mix;
  auto [file, path, digest_after, reader] = fetched;
  if (reader == nullptr) {
    ASSIGN_OR_RETURN(PartReader opened, Open(fragment, path));
    reader = std::make_shared<const PartReader>(std::move(opened));
  }
  RETURN_IF_ERROR(file.image
                      ? s_.trainer->Adopt(fragment, reader->values(), mode, mix)
                      : s_.trainer->Merge(fragment, *reader, mode, mix));
  RETURN_IF_ERROR(file.image ? s_.options.fs->Remove(path)
                             : KeepAsSpare(s_.options.fs, path));
  std::optional<Digest>& digest = s_.digests[fragment];
  digest = digest_after.has_value() ? *digest_after
                                    : s_.trainer->AnchorDigest(fragment);
  if (*digest != file.result_digest) {
    return absl::DataLossError(
        absl::StrCat("version ", file.version, " has digest ", digest->Short(),
                     " here, ", file.result_digest.Short(), " was published"));
  }
  return absl::OkStatus();
}

absl::Status Inbox::ApplyChanges(uint32_t fragment, bool carry) {
  const Instant begin = s_.options.clock->Now();
  const std::vector<Fetched> files =
      *std::exchange(copies_[fragment].fetched, std::nullopt);
  CatchUpPlan plan = PlanCatchUp(s_.local.fragments[fragment],
                                 files.empty() ? 0 : files.back().file.version,
                                 carry, s_.Rules());
  for (const Fetched& fetched : files) {
    RoundMachine merged = s_.machine;
    const MergeEffect effect =
        merged.Merged(fragment, fetched.file.version, plan, s_.Rules());
    RETURN_IF_ERROR(ApplyFile(fragment, fetched, effect));
    s_.machine = merged;
    s_.CountDiscarded(effect.discarded_steps);
  }
  s_.progress.apply_seconds = s_.PhaseSeconds(apply_seconds_, fragment,
                                              s_.options.clock->Now() - begin);
  return absl::OkStatus();
}

void Inbox::EstimateSync(uint32_t fragment, const Fetching& fetching) {
  uint64_t fetched = 1;
  for (const Fetched& one : *fetching.files) fetched += one.file.bytes;
  const int64_t elements = s_.layout.fragments[fragment].elements;
  const uint64_t up = PartFileBytes(s_.joined.settings.codec_up, elements);
  const uint64_t down = PartFileBytes(s_.joined.settings.codec_down, elements);
  const auto bytes =
      static_cast<double>(s_.Pipelined() ? std::max(up, down) : up + down);
  // Pipelined downloads begin together, so the longest spans them all.
  expected_sync_ =
      std::max(expected_sync_, absl::ToDoubleSeconds(fetching.taken) * bytes /
                                   static_cast<double>(fetched));
}

void Inbox::ReportExpectedSync() {
  const auto all = static_cast<double>(s_.layout.elements);
  const double downloaded =
      all - static_cast<double>(std::exchange(built_elements_, 0));
  const double seconds = std::exchange(expected_sync_, 0);
  // A fragment that was built again after damage has timed nothing.
  if (s_.progress.sync_round > 0 || seconds == 0 || downloaded <= 0) return;
  s_.progress.sync_seconds =
      s_.Pipelined() ? seconds * all / downloaded : seconds;
}

void Inbox::NoteFetch(uint32_t fragment, const Fetching& fetching) {
  const double taken = absl::ToDoubleSeconds(fetching.taken);
  const HeldFragment& held = s_.local.fragments[fragment];
  if (!fetching.files.ok() || fetching.files->empty()) return;
  if (!held.version) return EstimateSync(fragment, fetching);
  if (AgentSession::Sync& sync = s_.sync;
      held.delivered() && held.window.round == sync.round) {
    sync.last_arrival = std::max(sync.last_arrival, fetching.ended);
    if (++sync.arrivals == copies_.size()) {
      s_.progress.sync_round = sync.round;
      s_.progress.sync_seconds =
          absl::ToDoubleSeconds(sync.last_arrival - sync.began - sync.idle);
    }
  }
  // While it was fetched `overlap` steps were made, which count unless the
  // merge overwrites them.
  const RunSettings& settings = s_.joined.settings;
  const bool wasted = settings.merge == MergeMode::kSlip && settings.mix == 0;
  const double hidden = wasted ? 0
                               : (settings.overlap + held.window.overlap) *
                                     s_.progress.step_seconds;
  s_.progress.download_seconds = std::max(
      0.0, taken / static_cast<double>(fetching.files->size()) - hidden);
}

Values Inbox::SeededValues(uint32_t fragment) const {
  const FragmentSpec spec = s_.layout.fragments[fragment];
  return Values(spec.elements, [this, spec](int64_t at, absl::Span<float> out) {
    const RunSettings& settings = s_.joined.settings;
    return InitialiseRange(settings.model, s_.layout, settings.seed,
                           spec.first + at, out);
  });
}

bool Inbox::CanBuild(uint32_t fragment, const RunView& view) {
  const RunSettings& settings = s_.joined.settings;
  if (settings.model.named_tensors != nullptr ||
      view.fragments.size() != copies_.size() ||
      view.fragments[fragment].version != 0 ||
      !IsBuiltAtSites(s_.layout, fragment, settings.codec_down))
    return false;
  if (from_seed_.has_value()) return *from_seed_;
  // The smallest fragment is the cheapest way to recognise a pretrained model.
  const FragmentView& trial = *std::ranges::min_element(
      view.fragments, {}, [this](const FragmentView& seen) {
        return std::pair(seen.version,
                         s_.layout.fragments[seen.fragment].elements);
      });
  BlockDigester digester;
  const auto hash = [&digester](int64_t, absl::Span<const float> piece) {
    digester.Update(
        absl::string_view(reinterpret_cast<const char*>(piece.data()),
                          piece.size() * sizeof(float)));
    return absl::OkStatus();
  };
  from_seed_ = SeededValues(trial.fragment).ForEachPiece(hash).ok() &&
               digester.Finish() == trial.digest;
  return *from_seed_;
}

absl::StatusOr<bool> Inbox::Build(uint32_t fragment, const Digest& published) {
  CatchUpPlan plan = PlanCatchUp(s_.local.fragments[fragment], /*newest=*/0,
                                 /*carry=*/false, s_.Rules());
  RoundMachine merged = s_.machine;
  const MergeEffect effect = merged.Merged(fragment, 0, plan, s_.Rules());
  RETURN_IF_ERROR(s_.trainer->Adopt(fragment, SeededValues(fragment),
                                    TrainerMode(effect.mode), effect.mix));
  if (s_.trainer->AnchorDigest(fragment) != published) return false;
  s_.digests[fragment] = published;
  s_.machine = merged;
  s_.CountDiscarded(effect.discarded_steps);
  return true;
}

absl::Status Inbox::BuildMissing(const RunView& view) {
  for (uint32_t i = 0; i < copies_.size(); ++i) {
    if (s_.local.fragments[i].version.has_value() || busy(i) ||
        copies_[i].fetched.has_value() || !CanBuild(i, view))
      continue;
    ASSIGN_OR_RETURN(from_seed_, Build(i, view.fragments[i].digest));
    if (from_seed_ == true) built_elements_ += s_.layout.fragments[i].elements;
  }
  return absl::OkStatus();
}

absl::Status Inbox::Pull(uint32_t fragment, const RunView& view) {
  // The run may leave version 0 while a download is under way.
  RETURN_IF_ERROR(BuildMissing(view));
  const std::optional<uint64_t>& held = s_.local.fragments[fragment].version;
  if (!held.has_value()) {
    RETURN_IF_ERROR(FetchChanges(fragment));
    RETURN_IF_ERROR(ApplyChanges(fragment, /*carry=*/false));
  }
  if (!held.has_value()) {
    return absl::UnavailableError(
        "the coordinator listed no files for this version");
  }
  if (s_.HoldsAll()) ReportExpectedSync();
  const bool whole = s_.joined.settings.whole_rounds;
  if (whole && !s_.HoldsAll()) return absl::OkStatus();
  // In a whole round, the last fragment stands for all.
  const size_t shown = whole ? copies_.size() - 1 : fragment;
  DILOCO_LOG(INFO) << "has the global model version="
                   << (whole ? ThetaVersion(s_.local) : *held)
                   << " digest=" << s_.digests[shown]->Short() << kLogDetails
                   << "fragment=" << shown;
  return absl::OkStatus();
}

absl::Status Inbox::FetchChanges(uint32_t fragment) {
  if (copies_[fragment].fetched.has_value()) return absl::OkStatus();
  const Instant begin = s_.options.clock->Now();
  if (!busy(fragment)) StartJob(fragment, /*threads=*/nullptr);
  absl::Status status = FinishJob(fragment);
  if (s_.Pipelined())
    s_.progress.transfer_seconds +=
        absl::ToDoubleSeconds(s_.options.clock->Now() - begin);
  return status;
}

absl::Status Inbox::CollectJob(uint32_t fragment, Leaving leaving) {
  Copy& copy = copies_[fragment];
  if (copy.fetching == nullptr || !copy.fetching->ready()) {
    return absl::OkStatus();
  }
  const absl::Status status = FinishJob(fragment);
  // One that leaves takes on no version.
  return absl::IsCancelled(status) && leaving != Leaving::kNo ? absl::OkStatus()
                                                              : status;
}

absl::Status Inbox::FinishJob(uint32_t fragment) {
  Copy& copy = copies_[fragment];
  Fetching fetching = std::exchange(copy.fetching, nullptr)->Take();
  s_.CountJob(fetching.taken);
  NoteFetch(fragment, fetching);
  ASSIGN_OR_RETURN(copy.fetched, std::move(fetching.files));
  return absl::OkStatus();
}

void Inbox::StartJob(uint32_t fragment, Threads* threads,
                     const std::optional<RemoteFile>& named) {
  copies_[fragment].fetching = std::make_unique<Job<Fetching>>(
      threads,
      [=, this, have = s_.local.fragments[fragment].version,
       for_files = s_.JobThreads()] {
        Fetching fetching = FetchFiles(fragment, have, named, for_files);
        if (fetching.files.ok() && threads != nullptr)
          HashAhead(fragment, *fetching.files);
        return fetching;
      },
      [this] { s_.link->Wake(); });
}

std::function<void(const RunView&)> Inbox::Prefetcher() {
  const HeldFragment& last = s_.local.fragments.back();
  if (!IsTaken(last) || last.window.overlap == 0) return nullptr;
  return [this](const RunView& view) { StartJobs(view); };
}

bool Inbox::IsCatchingUp(const RunView& view) const {
  return std::ranges::any_of(view.fragments, [this](const FragmentView& seen) {
    return seen.fragment < copies_.size() && busy(seen.fragment) &&
           !s_.local.fragments[seen.fragment].delivered();
  });
}

void Inbox::StartJobs(const RunView& view) {
  if (s_.JobThreads() == nullptr) return;
  // With a quorum, many rounds close without this worker. Under the other late
  // policies it would stay on its base, and the download go stale. A distant
  // worker that fetched a round's parts in turn might never catch up.
  const RunSettings& settings = s_.joined.settings;
  const bool also_missed =
      (settings.merge == MergeMode::kSlip || settings.whole_rounds) &&
      (settings.late == LatePolicy::kCarry ||
       settings.late == LatePolicy::kReject);
  const uint32_t attempts = settings.whole_rounds ? kCatchUpAttempts : 1;
  for (const FragmentView& seen : view.fragments) {
    if (seen.fragment >= copies_.size()) continue;
    if (busy(seen.fragment) || copies_[seen.fragment].fetched.has_value())
      continue;
    const HeldFragment& held = s_.local.fragments[seen.fragment];
    const bool wanted =
        !held.version.has_value()
            ? s_.Pipelined() && !CanBuild(seen.fragment, view)
            : seen.version > *held.version &&
                  !AwaitsResult(held, seen.version) &&
                  (held.delivered() || (also_missed && held.outrun < attempts));
    if (wanted)
      StartJob(seen.fragment, s_.JobThreads(), NamedChange(seen, held.version));
  }
}

}  // namespace diloco
