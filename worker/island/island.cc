#include "worker/island/island.h"

#include <algorithm>
#include <optional>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "common/model/fragments.h"
#include "common/wire/settings_bytes.h"
#include "worker/island/collective_watch.h"
#include "worker/island/leading_trainer.h"
#include "worker/island/rank_server.h"
#include "worker/island/rank_servers.h"
#include "worker/island/rendezvous.h"
#include "worker/sync/device_watch.h"
#include "worker/train/diagnosis.h"
#include "worker/train/gpu_platform.h"
#include "worker/train/island/c10d_group.h"

namespace diloco {
namespace {

// Raise it whenever the requests or the order of collectives change.
constexpr int kIslandProtocol = 9;
// Rank 0 relays, hashes and encrypts while it launches kernels.
constexpr int kFewestCoresOfRankZero = 4;

// Takes whole batches, and has the other ranks repeat each call. After an error
// the ranks are out of step, so it ends the island.
class LeadingReplica final : public RankReplica {
 public:
  LeadingReplica(RankLinks& links, CollectiveWatch& watch, int ranks,
                 RankReplica& own)
      : links_(links), watch_(watch), ranks_(ranks), own_(own) {}

  absl::StatusOr<BatchTotals> Measure(const Batch& batch) const override {
    return own_.Measure(batch);
  }
  absl::StatusOr<StepResult> Step(const Batch& batch, BatchTotals totals,
                                  uint64_t number, double lr) override {
    const CollectiveWatch::Operation watched(watch_, "step");
    const Batch part = Scatter({{"op", "step"}, {"number", number}, {"lr", lr}},
                               batch, totals);
    absl::StatusOr<StepResult> result = own_.Step(part, totals, number, lr);
    if (!result.ok()) links_.Fail(result.status());
    return result;
  }
  absl::StatusOr<LossSum> Evaluate(const Batch& batch, BatchTotals totals,
                                   std::optional<uint64_t> revision,
                                   const float* theta) override {
    const CollectiveWatch::Operation watched(watch_, "evaluation");
    RankMessage request = {{"op", "evaluate"}};
    if (revision.has_value()) request["revision"] = *revision;
    absl::StatusOr<LossSum> sum =
        own_.Evaluate(Scatter(request, batch, totals), totals, revision, theta);
    if (!sum.ok()) links_.Fail(sum.status());
    return sum;
  }
  absl::Status Read(size_t buffer, int64_t first, int64_t count,
                    float* out) override {
    const CollectiveWatch::Operation watched(watch_, "gathering of the model");
    Announce({{"op", "read"},
              {"buffer", buffer},
              {"first", first},
              {"count", count}});
    return OrFail(own_.Read(buffer, first, count, out));
  }
  absl::Status Write(size_t buffer, int64_t first, int64_t count,
                     const float* values) override {
    const CollectiveWatch::Operation watched(watch_, "broadcast of the model");
    Announce({{"op", "write"},
              {"buffer", buffer},
              {"first", first},
              {"count", count}});
    return OrFail(own_.Write(buffer, first, count, values));
  }
  // The other ranks' anchors make these calls themselves.
  absl::Status ReadParts(const Division& range, float* own) override {
    return own_.ReadParts(range, own);
  }
  absl::Status WriteState(size_t buffer, const Division& range,
                          const float* own) override {
    return own_.WriteState(buffer, range, own);
  }
  absl::Status Blend(const Division& range, float keep,
                     const float* addend) override {
    return own_.Blend(range, keep, addend);
  }
  absl::Status ReadFlattened(absl::Span<const HiddenMatrix> matrices) override {
    return own_.ReadFlattened(matrices);
  }
  std::shared_ptr<void> Pin(absl::Span<float> memory) override {
    return own_.Pin(memory);
  }
  ShareRanges Share() const override { return own_.Share(); }
  absl::Status ReadShare(size_t buffer, int64_t first,
                         absl::Span<float> out) override {
    return own_.ReadShare(buffer, first, out);
  }

 private:
  Batch Scatter(RankMessage request, const Batch& batch, BatchTotals totals) {
    for (int rank = 1; rank < ranks_; ++rank) {
      PutBatch(PartOfBatch(batch, rank, ranks_), totals, request);
      links_.Send(rank, request);
    }
    return PartOfBatch(batch, 0, ranks_);
  }
  void Announce(const RankMessage& request) {
    for (int rank = 1; rank < ranks_; ++rank) links_.Send(rank, request);
  }
  absl::Status OrFail(const absl::Status& status) {
    if (!status.ok()) links_.Fail(status);
    return status;
  }

  RankLinks& links_;
  CollectiveWatch& watch_;
  const int ranks_;
  RankReplica& own_;
};

// Lets the ranks of a restarted island load their shares side by side.
class IslandShares final : public RankServers {
 public:
  IslandShares(RankLinks& links, CollectiveWatch& watch, int ranks,
               RankServer& own)
      : RankServers(links, ranks, own,
                    {std::begin(kStateNames), std::end(kStateNames)}),
        watch_(watch),
        own_(own) {}

  bool LoadOwn(uint64_t sequence, const ShareIndex& index,
               bool optimizer_only) override {
    if (sequence != verified_ || index.buffers != buffers()) return false;
    const CollectiveWatch::Operation watched(watch_, "loading of the shares");
    RankMessage request = {{"op", "load_share"},
                           {"sequence", sequence},
                           {"optimizer_only", optimizer_only}};
    for (const ShareIndex::Share& share : index.shares)
      request["ranges"].push_back(share.ranges);
    for (int rank = ranks_ - 1; rank >= 0; --rank) {
      request["parts"] = RankMessage::array();
      for (const SharePart& part : index.shares[rank].parts)
        request["parts"].push_back({part.name, part.first, part.count});
      if (rank > 0) links_.Send(rank, request);
    }
    if (const absl::Status loaded = own_.LoadShare(request); !loaded.ok())
      links_.Fail(loaded);
    return true;
  }

 private:
  CollectiveWatch& watch_;
  RankServer& own_;
};

class RankZero final : public Island {
 public:
  RankZero(RankLinks& links, CollectiveWatch& watch, int ranks, Device device,
           std::optional<Sharding> shard, RankServer& server)
      : links_(links),
        watch_(watch),
        ranks_(ranks),
        device_(std::move(device)),
        shard_(shard),
        server_(server),
        all_(links, watch, ranks, server) {}

  int ranks() const override { return ranks_; }
  const Device& device() const override { return device_; }

  absl::StatusOr<std::unique_ptr<Replica>> MakeReplica(
      const RunSettings& settings) override {
    const uint64_t sequences =
        settings.train.batch_tokens / settings.train.seq_len;
    if (std::cmp_less(sequences, ranks_)) {
      DILOCO_LOG(WARNING)
          << "the island has " << ranks_ << " ranks, but a batch has only "
          << sequences
          << " sequences, so some ranks get none; lower --ranks, or raise "
             "train.batch_tokens (--batch in train-local)";
    }
    RETURN_IF_ERROR(shard_.has_value()
                        ? MakeOnAllRanks(settings, *shard_).status()
                        : MakeInFirstModeThatFits(settings));
    return AsReplica(std::make_unique<LeadingReplica>(links_, watch_, ranks_,
                                                      server_.replica()));
  }

  absl::StatusOr<std::unique_ptr<Trainer>> MakeTrainer(
      const RunSettings& settings) override {
    ASSIGN_OR_RETURN(Layout layout,
                     ModelLayout(settings.model, settings.fragments));
    ASSIGN_OR_RETURN(auto replica, MakeReplica(settings));
    RETURN_IF_ERROR(all_.AskAll({{"op", "hold"}}).status());
    std::unique_ptr<Trainer> trainer =
        MakeLeadingTrainer(std::move(layout), std::move(replica), ranks_,
                           links_, watch_, TakeMode::kAlwaysCopy);
    server_.set_anchors(trainer.get());
    return trainer;
  }

  ShareHolders* share_holders() override { return &all_; }

  absl::StatusOr<double> AllReduceBandwidth() override {
    const CollectiveWatch::Operation watched(watch_, "trial all-reduce");
    ASSIGN_OR_RETURN(const auto replies, all_.AskAll({{"op", "bandwidth"}}));
    return replies[0].at("bytes_per_second").get<double>();
  }

  void Exit(int code) override { links_.Exit(code); }

 private:
  // Returns whether any rank asks for the next mode.
  absl::StatusOr<bool> MakeOnAllRanks(const RunSettings& settings,
                                      Sharding shard) {
    const CollectiveWatch::Operation watched(watch_, "setup of the model");
    const std::string bytes = SerializeRunSettings(settings);
    const RankMessage request = {
        {"op", "make"},
        {"shard", shard},
        {"choosing", !shard_.has_value() && device_.gpu.has_value()},
        {"settings", RankMessage::binary({bytes.begin(), bytes.end()})}};
    ASSIGN_OR_RETURN(const auto replies, all_.AskAll(request));
    return std::ranges::any_of(replies, [](const RankMessage& reply) {
      return reply.value("shard_further", false);
    });
  }

  absl::Status MakeInFirstModeThatFits(const RunSettings& settings) {
    absl::StatusOr<bool> further;
    std::optional<Sharding> chosen;
    for (const Sharding shard : kShardings) {
      further = MakeOnAllRanks(settings, shard);
      if (further.ok()) {
        chosen = shard;
        if (!*further) break;
      } else if (!absl::IsInvalidArgument(further.status()) ||
                 !absl::StrContains(further.status().message(),
                                    "out of memory")) {
        return further.status();
      }
    }
    if (!chosen.has_value()) return further.status();
    // A mode with little memory to spare may still work.
    if (!further.ok())
      RETURN_IF_ERROR(MakeOnAllRanks(settings, *chosen).status());
    if (chosen != Sharding::kNone) {
      DILOCO_LOG(INFO) << "the model does not fit without sharding, so the "
                          "island uses shard="
                       << ShardingName(*chosen);
    }
    return absl::OkStatus();
  }

  RankLinks& links_;
  CollectiveWatch& watch_;
  const int ranks_;
  const Device device_;
  const std::optional<Sharding> shard_;
  RankServer& server_;
  IslandShares all_;
};

std::map<std::string, std::string> SettingsToMatch(const IslandOptions& options,
                                                   const Device& device) {
  std::map<std::string, std::string> all = options.must_match;
  all["build version"] =
      absl::StrCat(BuildVersion(), ", island protocol ", kIslandProtocol,
                   ", LibTorch ", TorchVersion());
  all["device"] = !device.gpu        ? "cpu"
                  : device.HasBf16() ? "cuda"
                                     : "cuda without bf16";
  // Rank 0 chooses the mode, and `auto` begins with `none`.
  all["island.shard"] =
      ShardingName(options.settings.shard.value_or(Sharding::kNone));
  all["micro_batch"] = absl::StrCat(options.torch.micro_batch);
  all["recompute"] = options.torch.recompute ? "full" : "none";
  return all;
}

const char* AdviceOnHang(const Placement& place, const Device& device) {
  if (!place.one_node) {
    return "Large packets must pass between the nodes, whose MTU must be "
           "equal. ";
  }
  return device.gpu ? "Direct transfers between GPUs hang on some machines, so "
                      "try NCCL_P2P_DISABLE=1, and NCCL_CUMEM_HOST_ENABLE=0. "
                    : "";
}

// The other ranks wait longer than rank 0, which knows the right exit code and
// is usually stuck in the same collective.
void WatchDeviceOfRank(RankLinks& links, int rank, absl::Duration timeout) {
  const DeviceWatch::Limits limits = {.timeout =
                                          rank == 0 ? timeout : 1.5 * timeout};
  WatchDevice([limits] { return limits; },
              [&links, rank](int code) {
                if (rank == 0) links.Exit(code);
                links.Fail(absl::UnavailableError("its device hangs"));
              });
}

}  // namespace

// Links, group and replica live until the process exits: their destructors
// would wait for ranks that are gone.
Island& Island::Form(IslandOptions options) {
  const Placement& place = options.place;
  static auto* const links = new RankLinks(
      place.rank, options.settings.timeout,
      {options.exit_code, WaitsInCollective, PinFailureHandler()});
  ReserveMemoryForNccl();
  const absl::StatusOr<Device> device =
      OpenDeviceOfRank(options.torch.device, place);
  const absl::StatusOr<GroupAddress> address =
      Rendezvous(place, options.settings.timeout,
                 SettingsToMatch(options, device.value_or(Device())),
                 device.ok() ? CheckShareDirectory(options.scratch, place.rank)
                             : device.status(),
                 *links, ExchangePort);
  if (absl::IsCancelled(address.status())) links->Exit(0);
  if (!address.ok()) links->Fail(address.status());
  WatchDeviceOfRank(*links, place.rank, options.settings.timeout);
  static auto* const watch = new CollectiveWatch(
      *links, options.settings.timeout, AdviceOnHang(place, *device));
  auto group = [&] {
    std::optional<CollectiveWatch::Operation> watched;
    if (place.rank == 0) watched.emplace(*watch, "first connection");
    return device->gpu ? CurrentGpuPlatform()->Connect(*address)
                       : ConnectGloo(*address);
  }();
  if (!group.ok()) links->Fail(group.status());

  options.torch.device = device->name;
  if (options.torch.threads == 0)
    options.torch.threads =
        std::clamp(UsableCpus() / place.local_ranks, 1, AutoThreads());
  const std::optional<Sharding> shard = options.settings.shard;
  DILOCO_LOG(INFO) << "training on device=" << device->name
                   << " threads=" << options.torch.threads
                   << " rank=" << place.rank
                   << " shard=" << (shard ? ShardingName(*shard) : "auto");
  if (place.rank == 0 && device->gpu && UsableCpus() < kFewestCoresOfRankZero) {
    DILOCO_LOG(WARNING) << "rank 0 has few cores, which slows every sync; give "
                           "it at least "
                        << kFewestCoresOfRankZero
                        << ", as with Slurm's --cpus-per-task cores="
                        << UsableCpus();
  }
  static auto* const server = new RankServer(options.torch,
                                             {.rank = place.rank,
                                              .ranks = place.ranks,
                                              .local_ranks = place.local_ranks,
                                              .group = group->release()},
                                             options.scratch);
  if (place.rank != 0) {
    PinFailureHandler() = [](const std::string& details) {
      links->Send(0, {{"op", "unpinned"}, {"details", details}});
    };
    server->Serve(*links);
  }
  static auto* const island =
      new RankZero(*links, *watch, place.ranks, *device, shard, *server);
  return *island;
}

}  // namespace diloco
