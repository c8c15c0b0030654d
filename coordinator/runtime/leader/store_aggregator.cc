#include "coordinator/runtime/leader/store_aggregator.h"

#include <algorithm>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/time/time.h"
#include "absl/types/span.h"
#include "common/base/concurrently.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/aggregate/fold.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/remote/retention.h"
#include "coordinator/remote/sliced_snapshot.h"
#include "coordinator/remote/store_log.h"

namespace diloco {
namespace {

constexpr absl::Duration kStoreRetry = absl::Seconds(2);

std::vector<int64_t> ElementsByFragment(const Layout& layout) {
  std::vector<int64_t> elements;
  elements.reserve(layout.fragments.size());
  for (const FragmentSpec& fragment : layout.fragments)
    elements.push_back(fragment.elements);
  return elements;
}

}  // namespace

StoreAggregator::StoreAggregator(const CoordinatorOptions& options,
                                 VersionStore& versions, ModelKeeper& keeper)
    : options_(options),
      store_(*options.store),
      versions_(versions),
      keeper_(keeper),
      stop_(options.threads),
      work_(store_.bucket(), options.clock, options.threads,
            options.random_bytes(8), options.metrics),
      manifests_(store_.bucket(), versions, options.threads, options.fs,
                 options.state_dir, ElementsByFragment(options.layout)),
      holds_(options.clock, kReaderPin),
      sweeper_(store_.bucket(), versions, manifests_, options.threads,
               [this] { store_.CountErrors(1); }),
      mender_(
          {store_.bucket(), versions, manifests_, work_, options.clock,
           options.threads,
           [this](const VersionPart& part) { return GatherPublished(part); },
           [this] {
             return !store_.mirror().log().IsOvertaken().value_or(true);
           },
           [this](const VersionPart& part) {
             if (part.kind != VersionPart::kChange &&
                 !IsNewest(versions_, part))
               keeper_.NoteDamaged({part.fragment, part.version});
           }}),
      locator_(store_.bucket(), versions, manifests_, mender_, holds_) {}

absl::StatusOr<RunCreated> StoreAggregator::CreateRun(
    const Initialiser& initial) {
  RunCreated created;
  for (uint32_t f = 0; f < options_.layout.fragments.size(); ++f) {
    const FragmentSpec& spec = options_.layout.fragments[f];
    const Codec down = options_.settings.DownCodec(f);
    const auto fill =
        [&](int64_t first,
            absl::Span<float> theta) -> absl::StatusOr<std::vector<float>> {
      RETURN_IF_ERROR(initial(spec.first + first, theta));
      return std::vector<float>(
          OuterStateLayout(options_.policy.step.optimizer, down, theta.size())
              .size());
    };
    ASSIGN_OR_RETURN(created.fragments.emplace_back(),
                     WriteFirstSnapshot(store_, options_.fs, options_.state_dir,
                                        f, spec.elements, fill));
    created.fragments.back().tensors = MergeTensorsOf(options_.layout, f);
  }
  return created;
}

absl::Status StoreAggregator::Restore(uint32_t fragment, uint64_t version) {
  const uint64_t round = versions_.Version(fragment, version).round.value_or(0);
  for (const auto kind : {VersionPart::kTheta, VersionPart::kState}) {
    const VersionPart part = {fragment, version, round, kind};
    const absl::Status status =
        store_.Patiently([&] { return manifests_.Recover(part).status(); });
    if (!IsLoss(status)) {
      RETURN_IF_ERROR(status);
      continue;
    }
    // The mender computes it again once it is needed.
    if (store_.Patiently([&] { return GatherPublished(part).status(); }).ok())
      continue;
    return absl::DataLossError(absl::StrCat(
        "version ", version, " of fragment ", fragment, ": ", status.message(),
        "; restore it from a backup of the bucket, or run dilococtl rollback"));
  }
  return absl::OkStatus();
}

void StoreAggregator::Start(const State& state) {
  manifests_.RemoveStaleFiles();
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    for (const auto& [name, worker] : state.workers) {
      if (worker.membership == Membership::kActive)
        holds_.Inherit(name, f, state.fragments[f].version);
    }
  }
  mender_.Start();
}

absl::Status StoreAggregator::KeepUpdate(const std::string& name,
                                         const SliceManifest& manifest) {
  SliceManifest kept = manifest;
  const absl::Status created = store_.Noted(
      store_.bucket().Create(name + kManifestSuffix, manifest.Encode()));
  if (absl::IsAlreadyExists(created)) {
    // An earlier leader may have validated other attempts of the same slices.
    ASSIGN_OR_RETURN(kept, ReadUpdateManifest(store_.bucket(), name));
    if (kept.Digests() != manifest.Digests())
      return absl::InvalidArgumentError(
          "other slices were sent under the same digest");
  } else {
    RETURN_IF_ERROR(created);
  }
  MutexLock lock(&mu_);
  updates_[name] = std::move(kept);
  return absl::OkStatus();
}

absl::StatusOr<SliceManifest> StoreAggregator::UpdateOf(
    const RoundClosed& closed, const RoundMember& member) {
  const std::string name =
      UploadName(closed.fragment, closed.round, member.worker, member.digest);
  {
    MutexLock lock(&mu_);
    if (const auto kept = updates_.find(name); kept != updates_.end())
      return kept->second;
  }
  return ReadUpdateManifest(store_.bucket(), name);
}

absl::StatusOr<SlicedRound> StoreAggregator::Gather(const RoundClosed& closed,
                                                    uint64_t version) {
  const uint32_t fragment = closed.fragment;
  SlicedRound round = {closed, version, options_.settings.DownCodec(fragment),
                       MergeTensorsOf(options_.layout, fragment)};
  VersionPart base = {
      fragment, version - 1,
      versions_.Version(fragment, version - 1).round.value_or(0)};
  ASSIGN_OR_RETURN(round.theta, manifests_.Recover(base));
  base.kind = VersionPart::kState;
  ASSIGN_OR_RETURN(round.state, manifests_.Recover(base));
  round.updates.resize(closed.members.size());
  RETURN_IF_ERROR(Concurrently(
      options_.threads, closed.members.size(), kParallelObjects,
      [&](size_t i) -> absl::Status {
        ASSIGN_OR_RETURN(round.updates[i], UpdateOf(closed, closed.members[i]));
        if (round.updates[i].slices.size() == round.theta.slices.size())
          return absl::OkStatus();
        return absl::DataLossError(round.updates[i].directory +
                                   " is of another model");
      }));
  return round;
}

absl::StatusOr<SlicedRound> StoreAggregator::GatherPublished(
    const VersionPart& part) {
  const std::optional<RoundClosed> closed =
      versions_.Round(part.fragment, part.round).closed;
  if (part.version == 0 || !closed.has_value())
    return absl::NotFoundError("no round is left to compute it from");
  return Gather(*closed, part.version);
}

absl::Status StoreAggregator::UntilItWorks(
    absl::FunctionRef<absl::Status()> attempt) {
  do {
    const absl::Status status = attempt();
    MutexLock lock(&mu_);
    const bool known = !std::exchange(trouble_, "").empty();
    if (status.ok()) return absl::OkStatus();
    trouble_ = absl::StrCat("the outer step fails and is retried (",
                            status.message(), ")");
    if (!known) {
      DILOCO_LOG(ERROR) << trouble_;
    }
  } while (stop_.Pause(kStoreRetry));
  return absl::CancelledError("the coordinator is stopping");
}

absl::StatusOr<VersionPublished> StoreAggregator::Step(const FoldOrder& order) {
  const uint32_t fragment = order.closed.fragment;
  const uint64_t version = order.base_version + 1;
  // The step about to run is the first to read its base version back.
  const auto suspect_base =
      [this, fragment, base = order.base_version,
       round = versions_.Version(fragment, order.base_version).round](
          size_t slice) {
        for (const auto kind : {VersionPart::kTheta, VersionPart::kState})
          mender_.Suspect({fragment, base, round.value_or(0), kind}, slice);
      };
  absl::StatusOr<SlicedRound> round;
  RETURN_IF_ERROR(UntilItWorks([&] {
    round = Gather(order.closed, version);
    if (IsLoss(round.status())) suspect_base(0);
    return round.status();
  }));
  const auto on_loss = [this, suspect_base](size_t slice,
                                            const std::string& in_the_way) {
    in_the_way.empty() ? suspect_base(slice) : mender_.Discard(in_the_way);
  };
  ASSIGN_OR_RETURN(const SlicedVersion made,
                   work_.Aggregate(*std::move(round), on_loss));
  RETURN_IF_ERROR(UntilItWorks([&] {
    return Concurrently(
        options_.threads, made.files.size(), made.files.size(),
        [&](size_t kind) { return manifests_.Save(made.files[kind]); });
  }));
  VersionPublished published = {fragment,
                                order.closed.round,
                                version,
                                made.digest,
                                made.files[VersionPart::kChange].Ref(),
                                made.files[VersionPart::kTheta].Ref(),
                                made.files[VersionPart::kState].Ref()};
  DropOldFiles(published);
  return published;
}

void StoreAggregator::DropOldFiles(VersionPublished& published) {
  const uint32_t fragment = published.fragment;
  published.dropped = mender_.TakeMissing(fragment);
  if (!published.dropped.has_value()) return;
  const auto last = static_cast<uint64_t>(options_.keep_images);
  // A local run keeps the changes since its oldest recent snapshot. Nobody is
  // offered more of them than a snapshot has bytes.
  const uint64_t changes =
      std::clamp(published.theta_image.bytes / published.blob.bytes, last,
                 last * options_.image_every);
  KeptFiles kept = versions_.FilesToKeep(fragment, last, keeper_.Models());
  kept.changes_from =
      published.version + 1 - std::min(published.version, changes);
  std::vector<VersionPart> parts = PartsToDrop(
      RetainedParts(versions_, fragment), kept, holds_.Held(fragment));
  std::set<uint64_t> snapshots;
  for (const VersionPart& part : parts) {
    if (part.kind == VersionPart::kTheta) snapshots.insert(part.version);
  }
  keeper_.NoteDropping(fragment, std::move(snapshots));
  AddDropped(parts, *published.dropped);
  MutexLock lock(&mu_);
  dropping_[fragment] = std::move(parts);
}

void StoreAggregator::OnDurable(const Fact& fact) {
  const auto* published = std::get_if<VersionPublished>(&fact);
  if (published == nullptr) return;
  const uint32_t fragment = published->fragment;
  mender_.Patrol(fragment);
  locator_.ForgetDropped();
  MutexLock lock(&mu_);
  sweeper_.Request(fragment, std::exchange(dropping_[fragment], {}));
  std::erase_if(updates_, [published](const auto& update) {
    const auto of = ParseUploadKey(update.first);
    return of.has_value() && of->first == published->fragment &&
           of->second < published->round;
  });
}

void StoreAggregator::Stop() {
  stop_.Stop();
  work_.Stop();
  mender_.Stop();
  sweeper_.Stop();
}

std::string StoreAggregator::trouble() const {
  const Leadership::Report report = store_.report();
  if (!report.trouble.empty())
    return absl::StrCat("the store fails (", report.trouble,
                        "). The run waits for it");
  // No cause below implies another.
  std::vector<std::string> causes;
  if (!report.damage.empty())
    causes.push_back("no other coordinator could take over, because " +
                     report.damage);
  {
    MutexLock lock(&mu_);
    causes.push_back(trouble_);
  }
  if (causes.back().empty()) causes.back() = work_.trouble();
  if (const KeyTrouble keys = store_.bucket().key_trouble();
      !keys.message.empty()) {
    causes.push_back(
        absl::StrCat("the store's keys cannot be renewed (", keys.message,
                     "). The run stops when the present ones expire"));
  }
  if (const std::string refusal = sweeper_.refusal(); !refusal.empty()) {
    causes.push_back(absl::StrCat(
        "old objects cannot be deleted, so the bucket grows (", refusal, ")"));
  }
  if (report.standby == Leadership::Report::kUnready)
    causes.push_back("the standby could not take over; " +
                     report.standby_problem);
  if (report.standby == Leadership::Report::kSilent) {
    causes.emplace_back(
        "the standby has fallen silent, so nothing would take over. Start it "
        "again, or see its log");
  }
  std::erase(causes, "");
  return absl::StrJoin(causes, ". Also, ");
}

}  // namespace diloco
