#include "coordinator/runtime/store_aggregator.h"

#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "absl/types/span.h"
#include "common/base/concurrently.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/aggregate/fold.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/remote/sliced_snapshot.h"

namespace diloco {
namespace {

constexpr absl::Duration kStoreRetry = absl::Seconds(2);

}  // namespace

StoreAggregator::StoreAggregator(const CoordinatorOptions& options,
                                 VersionStore& versions)
    : options_(options),
      store_(*options.store),
      versions_(versions),
      stop_(options.threads),
      work_(store_.bucket(), options.clock, options.threads,
            options.random_bytes(8), options.metrics),
      sweeper_(store_.bucket(), versions, options.threads) {}

absl::StatusOr<RunCreated> StoreAggregator::CreateRun(
    const Initialiser& initial) {
  RunCreated created;
  for (uint32_t f = 0; f < options_.layout.fragments.size(); ++f) {
    const FragmentSpec& spec = options_.layout.fragments[f];
    const auto fill =
        [&](int64_t first,
            absl::Span<float> theta) -> absl::StatusOr<std::vector<float>> {
      RETURN_IF_ERROR(initial(spec.first + first, theta));
      return std::vector<float>(OuterStateLayout(options_.policy.step.optimizer,
                                                 options_.settings.codec_down,
                                                 theta.size())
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
  const VersionEntry entry = versions_.Version(fragment, version);
  for (const FileRef& file : {entry.theta_image, entry.momentum_image}) {
    const absl::Status status =
        LoadManifest(options_.fs, versions_, file).status();
    if (status.ok()) continue;
    return absl::DataLossError(absl::StrCat(
        "version ", version, " of fragment ", fragment, ": ", status.message(),
        "; restore it from a backup of the bucket, or run dilococtl rollback"));
  }
  return absl::OkStatus();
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
    if (auto kept = updates_.extract(name)) return std::move(kept.mapped());
  }
  return ReadUpdateManifest(store_.bucket(), name);
}

absl::Status StoreAggregator::Gather(SlicedRound& round) {
  const RoundClosed& closed = round.closed;
  const VersionEntry base =
      versions_.Version(closed.fragment, round.version - 1);
  ASSIGN_OR_RETURN(round.theta,
                   LoadManifest(options_.fs, versions_, base.theta_image));
  ASSIGN_OR_RETURN(round.state,
                   LoadManifest(options_.fs, versions_, base.momentum_image));
  round.updates.resize(closed.members.size());
  return Concurrently(
      options_.threads, closed.members.size(), kParallelObjects,
      [&](size_t i) -> absl::Status {
        ASSIGN_OR_RETURN(round.updates[i], UpdateOf(closed, closed.members[i]));
        if (round.updates[i].slices.size() == round.theta.slices.size())
          return absl::OkStatus();
        return absl::DataLossError(round.updates[i].directory +
                                   " is of another model");
      });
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
  SlicedRound round = {order.closed, version, options_.settings.codec_down,
                       MergeTensorsOf(options_.layout, fragment)};
  RETURN_IF_ERROR(UntilItWorks([&] { return Gather(round); }));
  ASSIGN_OR_RETURN(const SlicedVersion made, work_.Aggregate(std::move(round)));
  RETURN_IF_ERROR(UntilItWorks([&] {
    return Concurrently(options_.threads, made.files.size(), made.files.size(),
                        [&](size_t kind) {
                          return SaveManifest(
                              store_.bucket(), options_.fs, options_.state_dir,
                              {fragment, version, order.closed.round,
                               static_cast<VersionPart::Kind>(kind)},
                              made.files[kind]);
                        });
  }));
  return VersionPublished{fragment,
                          order.closed.round,
                          version,
                          made.digest,
                          made.files[VersionPart::kChange].Ref(),
                          made.files[VersionPart::kTheta].Ref(),
                          made.files[VersionPart::kState].Ref()};
}

void StoreAggregator::OnDurable(const Fact& fact) {
  const auto* published = std::get_if<VersionPublished>(&fact);
  if (published == nullptr) return;
  sweeper_.Request(published->fragment);
  MutexLock lock(&mu_);
  std::erase_if(updates_, [published](const auto& update) {
    const auto of = ParseUploadKey(update.first);
    return of.has_value() && of->first == published->fragment &&
           of->second <= published->round;
  });
}

void StoreAggregator::Stop() {
  stop_.Stop();
  work_.Stop();
  sweeper_.Stop();
}

std::string StoreAggregator::trouble() const {
  const Leadership::Report report = store_.report();
  if (!report.trouble.empty())
    return absl::StrCat("the store fails (", report.trouble,
                        "). The run waits for it");
  if (!report.damage.empty())
    return "no other coordinator could take over, because " + report.damage;
  {
    MutexLock lock(&mu_);
    if (!trouble_.empty()) return trouble_;
  }
  std::string of_tasks = work_.trouble();
  if (!of_tasks.empty() || report.standby != Leadership::Report::kSilent)
    return of_tasks;
  return "the standby has fallen silent, so nothing would take over. Start it "
         "again";
}

}  // namespace diloco
