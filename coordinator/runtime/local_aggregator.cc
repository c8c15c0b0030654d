// The Aggregator in the coordinator's own memory.
#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/aggregate/snapshot_interval.h"
#include "coordinator/runtime/aggregator.h"
#include "coordinator/versions/replayer.h"

namespace diloco {
namespace {

class LocalAggregator final : public Aggregator {
 public:
  LocalAggregator(AggregatorOptions options, VersionStore& versions,
                  SpoolStore& spools)
      : options_(std::move(options)), versions_(versions) {
    for (uint32_t f = 0; f < options_.layout.fragments.size(); ++f) {
      fragments_.push_back(
          {Replayer(versions, spools, f, MergeTensorsOf(options_.layout, f),
                    DownCodec(f))});
    }
  }

  absl::StatusOr<RunCreated> CreateRun(const Initialiser& initial) override {
    RETURN_IF_ERROR(Initialise(initial));
    RunCreated created;
    for (uint32_t f = 0; f < fragments_.size(); ++f) {
      const FragmentValues& values = Allocate(f);
      ASSIGN_OR_RETURN(const SnapshotFiles files,
                       WriteSnapshot(versions_, f, 0, values));
      created.fragments.push_back({DigestOfValues(values.theta), files.theta,
                                   files.momentum,
                                   MergeTensorsOf(options_.layout, f)});
      fragments_[f].valid = true;
    }
    return created;
  }

  absl::Status Restore(uint32_t index, uint64_t version) override {
    Fragment& fragment = fragments_[index];
    FragmentValues& values = Allocate(index);
    if (fragment.valid && values.version == version) return absl::OkStatus();
    fragment.valid = false;
    ASSIGN_OR_RETURN(
        values.version,
        versions_.LoadNewestImage(index, version, absl::MakeSpan(values.theta),
                                  absl::MakeSpan(values.outer_state),
                                  &snapshots_skipped_));
    fragment.snapshot_version = values.version;
    while (values.version < version) {
      const uint64_t next = values.version + 1;
      const std::string what =
          Describe(index, versions_.Version(index, next).round, next);
      RETURN_IF_ERROR(WithContext(
          fragment.replayer.Advance(values, /*repair=*/true), what));
    }
    if (versions_.Version(index, version).theta_image.bytes > 0) {
      fragment.snapshot_version = version;
    }
    fragment.published = version;
    fragment.round = versions_.Version(index, version).round.value_or(0);
    const auto owes_snapshot = [&](const ModelVersion& model) {
      return model.fragments[index] == version && IsScheduled(model);
    };
    fragment.snapshot_due =
        fragment.snapshot_version != version &&
        (options_.spread
             ? HasTurn(index)
             : UploadsPileUp(index, fragment.round, version) ||
                   std::ranges::any_of(versions_.Models(), owes_snapshot));
    fragment.valid = true;
    return absl::OkStatus();
  }

  absl::StatusOr<VersionPublished> Step(const FoldOrder& order) override {
    const RoundClosed& closed = order.closed;
    RETURN_IF_ERROR(Restore(closed.fragment, order.base_version));
    absl::StatusOr<VersionPublished> published = Publish(order);
    RETURN_IF_ERROR(WithContext(
        published.status(),
        Describe(closed.fragment, closed.round, order.base_version + 1)));
    return published;
  }

  absl::StatusOr<std::optional<SnapshotWritten>> WriteDueSnapshot(
      uint32_t index) override {
    Fragment& fragment = fragments_[index];
    if (!fragment.valid || !fragment.snapshot_due) return std::nullopt;
    const uint64_t version = fragment.values.version;
    ASSIGN_OR_RETURN(const SnapshotFiles files,
                     WriteSnapshot(versions_, index, version, fragment.values));
    fragment.snapshot_due = false;
    fragment.snapshot_version = version;
    return SnapshotWritten{index, version, files.theta, files.momentum};
  }

  uint64_t snapshots_skipped() const override { return snapshots_skipped_; }

 private:
  struct Fragment {
    Replayer replayer;
    FragmentValues values = {};
    bool valid = false;  // The values are those of their version.
    bool snapshot_due = false;
    uint64_t snapshot_version = 0;  // The version of the newest snapshot.
    // The fragment's newest version, and the round that made it.
    uint64_t published = 0, round = 0;
  };

  static uint64_t BytesOf(const FragmentValues& values) {
    return (values.theta.size() + values.outer_state.size()) * sizeof(float);
  }
  bool IsDeferred(const FragmentValues& values) const {
    return options_.spread ||
           BytesOf(values) >= options_.deferred_snapshot_bytes;
  }
  // Returns the model that the outer step of `closed` makes.
  ModelVersion NextModel(const RoundClosed& closed) const {
    ModelVersion model = {.version = 1};
    std::vector<uint64_t> rounds;
    for (const Fragment& fragment : fragments_) {
      model.version += fragment.published;
      rounds.push_back(fragment.round);
    }
    rounds[closed.fragment] = closed.round;
    model.round = CompletedRound(rounds, closed.round);
    return model;
  }
  bool IsScheduled(const ModelVersion& model) const {
    const Cadence snapshots = {
        .count = options_.snapshot_every * fragments_.size(),
        .parts = options_.keep_every.parts};
    return snapshots.Includes(model) || options_.keep_every.Includes(model);
  }
  uint64_t IntervalOf(uint32_t index, uint64_t round) const {
    const Fragment& fragment = fragments_[index];
    const double to_model = static_cast<double>(options_.layout.elements) /
                            static_cast<double>(fragment.values.theta.size());
    const uint64_t uploads = versions_.Round(index, round).upload_bytes;
    return SnapshotInterval(
        options_.snapshot_every, to_model * static_cast<double>(uploads),
        to_model * static_cast<double>(BytesOf(fragment.values)));
  }
  bool UploadsPileUp(uint32_t index, uint64_t round, uint64_t version) const {
    const uint64_t interval = IntervalOf(index, round);
    return interval < options_.snapshot_every &&
           version >= fragments_[index].snapshot_version + interval;
  }
  bool HasTurn(uint32_t index) const {
    const Fragment& fragment = fragments_[index];
    const Cadence& keep = options_.keep_every;
    const SnapshotTurns turns = {
        IntervalOf(index, fragment.round),
        keep.count / (keep.in_rounds ? 1 : fragments_.size())};
    // A change of the interval moves the turns, and may skip one.
    return fragment.published >= fragment.snapshot_version + turns.every ||
           turns.IsDue(options_.layout, index, fragment.published,
                       keep.in_rounds ? fragment.round : fragment.published);
  }

  static std::string Describe(uint32_t fragment, std::optional<uint64_t> round,
                              uint64_t version) {
    return absl::StrCat(
        "aggregating ",
        round.has_value() ? absl::StrCat("round ", *round) : "a round",
        " of fragment ", fragment, " into version ", version);
  }

  // The second copy of the model is gone before the outer state is allocated.
  absl::Status Initialise(const Initialiser& initial) {
    std::vector<float> model(options_.layout.elements);
    RETURN_IF_ERROR(initial(0, absl::MakeSpan(model)));
    for (size_t f = 0; f < fragments_.size(); ++f) {
      const FragmentSpec& spec = options_.layout.fragments[f];
      const float* const first = model.data() + spec.first;
      fragments_[f].values = {0, {first, first + spec.elements}, {}};
    }
    return absl::OkStatus();
  }

  Codec DownCodec(uint32_t index) const {
    return options_.fragments.CodecOf(index, options_.down);
  }

  FragmentValues& Allocate(uint32_t index) {
    FragmentValues& values = fragments_[index].values;
    values.theta.resize(options_.layout.fragments[index].elements);
    values.outer_state.resize(OuterStateLayout(options_.optimizer,
                                               DownCodec(index),
                                               values.theta.size())
                                  .size());
    return values;
  }

  absl::StatusOr<VersionPublished> Publish(const FoldOrder& order) {
    const RoundClosed& closed = order.closed;
    Fragment& fragment = fragments_[closed.fragment];
    const uint64_t version = order.base_version + 1;
    const ModelVersion model = NextModel(closed);
    const bool whole_model =
        !options_.spread &&
        (IsScheduled(model) ||
         UploadsPileUp(closed.fragment, closed.round, version));
    const bool due = fragment.snapshot_due || whole_model;
    // On a nearly full disk, later rounds need the space that a snapshot frees.
    const bool snapshot =
        order.short_of_space || (due && !IsDeferred(fragment.values));
    ASSIGN_OR_RETURN(VersionStore::Pending files,
                     fragment.replayer.StageNext(fragment.values, snapshot));
    fragment.valid = false;
    ASSIGN_OR_RETURN(
        const FoldResult result,
        fragment.replayer.Aggregate(closed, &files, fragment.values));
    RETURN_IF_ERROR(versions_.Commit(std::move(files)));
    fragment.valid = true;
    fragment.snapshot_due = due && !snapshot;
    if (snapshot) fragment.snapshot_version = version;
    fragment.published = version;
    fragment.round = closed.round;
    // A turn in the middle of a sync would hold up its remaining parts.
    const bool take_turns =
        options_.spread &&
        (options_.keep_every.parts == 0 || !model.IsMidRound());
    for (uint32_t f = 0; f < fragments_.size(); ++f) {
      Fragment& other = fragments_[f];
      other.snapshot_due |= other.snapshot_version != other.published &&
                            (whole_model || (take_turns && HasTurn(f)));
    }
    return VersionPublished{
        closed.fragment,
        closed.round,
        version,
        result.digest,
        {result.blob_digest, result.blob_bytes},
        {result.theta_image_digest, result.theta_image_bytes},
        {result.momentum_image_digest, result.momentum_image_bytes}};
  }

  const AggregatorOptions options_;
  VersionStore& versions_;
  std::vector<Fragment> fragments_;
  uint64_t snapshots_skipped_ = 0;
};

}  // namespace

std::unique_ptr<Aggregator> MakeLocalAggregator(AggregatorOptions options,
                                                VersionStore& versions,
                                                SpoolStore& spools) {
  return std::make_unique<LocalAggregator>(std::move(options), versions,
                                           spools);
}

}  // namespace diloco
