#include "worker/island/island.h"

#include <algorithm>
#include <optional>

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
#include "worker/island/rendezvous.h"
#include "worker/train/diagnosis.h"
#include "worker/train/island/c10d_group.h"

namespace diloco {
namespace {

// Raise it whenever the requests or the order of collectives change.
constexpr int kIslandProtocol = 4;
// Rank 0 relays, hashes and encrypts while it launches kernels.
constexpr int kFewestCoresOfRankZero = 4;

void Ask(RankLinks& links, int rank, RankMessage request) {
  request["wants_reply"] = true;
  links.Send(rank, request);
}

absl::StatusOr<RankMessage> ReplyOf(RankLinks& links, int rank) {
  RankMessage reply = links.Receive(rank);
  RETURN_IF_ERROR(
      WithContext(StatusOfMessage(reply), absl::StrCat("rank ", rank)));
  return reply;
}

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
  absl::Status WriteParts(const Division& range, const float* own) override {
    return own_.WriteParts(range, own);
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

// A share on the disk of rank `holder`. For the training thread only.
class RemoteShare final : public ReadableFile {
 public:
  RemoteShare(RankLinks& links, int holder, uint64_t sequence, int rank)
      : links_(links), holder_(holder), sequence_(sequence), rank_(rank) {}

  absl::Status ReadAt(uint64_t offset, absl::Span<char> out) const override {
    ASSIGN_OR_RETURN(const RankMessage reply, Fetch(offset, out.size()));
    const auto& bytes = reply.at("bytes").get_ref<const std::string&>();
    if (bytes.size() != out.size())
      return absl::DataLossError("a checkpoint share arrived incomplete");
    std::ranges::copy(bytes, out.begin());
    return absl::OkStatus();
  }
  absl::StatusOr<uint64_t> Size() const override {
    ASSIGN_OR_RETURN(const RankMessage reply, Fetch(0, 0));
    return reply.at("size").get<uint64_t>();
  }
  absl::StatusOr<absl::Span<const char>> Map() override {
    return absl::UnimplementedError("a remote share cannot be mapped");
  }

 private:
  absl::StatusOr<RankMessage> Fetch(uint64_t first, size_t count) const {
    Ask(links_, holder_,
        {{"op", "read_share"},
         {"sequence", sequence_},
         {"rank", rank_},
         {"first", first},
         {"count", count}});
    return ReplyOf(links_, holder_);
  }

  RankLinks& links_;
  const int holder_;
  const uint64_t sequence_;
  const int rank_;
};

class RankZero final : public Island {
 public:
  RankZero(RankLinks& links, CollectiveWatch& watch, int ranks, Device device,
           RankServer server)
      : links_(links),
        watch_(watch),
        ranks_(ranks),
        device_(std::move(device)),
        server_(std::move(server)) {}

  int ranks() const override { return ranks_; }
  const Device& device() const override { return device_; }

  absl::StatusOr<std::unique_ptr<Replica>> MakeReplica(
      const RunSettings& settings) override {
    const uint64_t sequences =
        settings.train.batch_tokens / settings.train.seq_len;
    if (std::cmp_less(sequences, ranks_)) {
      return absl::InvalidArgumentError(absl::StrCat(
          "the island has ", ranks_, " ranks, but a batch has only ", sequences,
          " sequences; start fewer ranks, or raise train.batch_tokens (--batch "
          "in train-local)"));
    }
    const CollectiveWatch::Operation watched(watch_, "setup of the model");
    const std::string bytes = SerializeRunSettings(settings);
    RETURN_IF_ERROR(AskAll({{"op", "make"},
                            {"settings", RankMessage::binary(
                                             {bytes.begin(), bytes.end()})}})
                        .status());
    return AsReplica(std::make_unique<LeadingReplica>(links_, watch_, ranks_,
                                                      server_.replica()));
  }

  absl::StatusOr<std::unique_ptr<Trainer>> MakeTrainer(
      const RunSettings& settings) override {
    ASSIGN_OR_RETURN(Layout layout,
                     ModelLayout(settings.model, settings.fragments));
    ASSIGN_OR_RETURN(auto replica, MakeReplica(settings));
    RETURN_IF_ERROR(AskAll({{"op", "hold"}}).status());
    std::unique_ptr<Trainer> trainer = MakeLeadingTrainer(
        std::move(layout), std::move(replica), ranks_, links_, watch_);
    server_.set_anchors(trainer.get());
    return trainer;
  }

  std::vector<std::string> buffers() const override {
    return {std::begin(kStateNames), std::end(kStateNames)};
  }

  bool HasRoomForCopies() override {
    const auto replies = AskAll({{"op", "memory"}});
    if (!replies.ok()) return false;
    uint64_t shares = 0, room = UINT64_MAX;
    for (const RankMessage& reply : *replies) {
      shares = std::max(shares, reply.at("node_bytes").get<uint64_t>());
      room = std::min(room, reply.at("room").get<uint64_t>());
    }
    return shares <= room;
  }

  Pending Write(uint64_t sequence, const std::vector<uint64_t>& kept,
                bool from_copy) override {
    const RankMessage request = {{"op", "write_share"},
                                 {"sequence", sequence},
                                 {"kept", kept},
                                 {"from_copy", from_copy}};
    for (int rank = 1; rank < ranks_; ++rank) links_.Send(rank, request);
    const std::function<RankMessage()> finish = server_.BeginShare(request);
    // A rank that still reads its state would hold up the next collective.
    for (int rank = 1; rank < ranks_; ++rank) links_.Receive(rank);
    return [this, finish]() -> absl::StatusOr<ShareIndex> {
      std::vector<RankMessage> outcomes;
      outcomes.reserve(ranks_);
      for (int rank = 0; rank < ranks_; ++rank)
        outcomes.push_back(
            rank == 0 ? finish()
                      : links_.Receive(rank, RankChannel::kCheckpoints));
      ShareIndex index = {buffers(), {}};
      for (int rank = 0; rank < ranks_; ++rank) {
        const RankMessage& outcome = outcomes[rank];
        RETURN_IF_ERROR(
            WithContext(StatusOfMessage(outcome), absl::StrCat("rank ", rank)));
        ASSIGN_OR_RETURN(
            const Digest digest,
            Digest::FromHex(outcome.at("digest").get<std::string>()));
        index.shares.push_back(
            {outcome.at("ranges").get<ShareRanges>(), digest});
        for (const RankMessage& part : outcome.at("parts")) {
          index.shares.back().parts.push_back(
              {part.at(0), part.at(1), part.at(2), part.at(3)});
        }
      }
      return index;
    };
  }

  absl::StatusOr<std::unique_ptr<ReadableFile>> Open(uint64_t sequence,
                                                     int rank) override {
    for (int i = 0; i < ranks_; ++i) {
      const int holder = (rank + i) % ranks_;
      auto share =
          std::make_unique<RemoteShare>(links_, holder, sequence, rank);
      if (holder != 0 && share->Size().ok()) return share;
    }
    return absl::NotFoundError("no rank has it");
  }

  absl::StatusOr<double> AllReduceBandwidth() override {
    const CollectiveWatch::Operation watched(watch_, "trial all-reduce");
    ASSIGN_OR_RETURN(const auto replies, AskAll({{"op", "bandwidth"}}));
    return replies[0].at("bytes_per_second").get<double>();
  }

  void Exit(int code) override { links_.Exit(code); }

 private:
  // Waits for every reply, even after an error.
  absl::StatusOr<std::vector<RankMessage>> AskAll(const RankMessage& request) {
    for (int rank = 1; rank < ranks_; ++rank) Ask(links_, rank, request);
    std::vector<RankMessage> replies;
    absl::Status status;
    for (int rank = 0; rank < ranks_; ++rank) {
      auto reply = rank == 0 ? server_.Answer(request) : ReplyOf(links_, rank);
      status.Update(reply.status());
      if (reply.ok()) replies.push_back(*std::move(reply));
    }
    RETURN_IF_ERROR(status);
    return replies;
  }

  RankLinks& links_;
  CollectiveWatch& watch_;
  const int ranks_;
  const Device device_;
  RankServer server_;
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
  all["island.shard"] = ShardingName(options.settings.shard);
  all["micro_batch"] = absl::StrCat(options.torch.micro_batch);
  all["recompute"] = options.torch.recompute ? "full" : "none";
  return all;
}

}  // namespace

// Links, group and replica live until the process exits: their destructors
// would wait for ranks that are gone.
Island& Island::Form(IslandOptions options) {
  const Placement& place = options.place;
  static auto* const links =
      new RankLinks(place.rank, options.settings.timeout, options.exit_code);
  const absl::StatusOr<Device> device =
      OpenDeviceOfRank(options.torch.device, place);
  const absl::StatusOr<GroupAddress> address =
      Rendezvous(place, options.settings.timeout,
                 SettingsToMatch(options, device.value_or(Device())),
                 device.status(), *links);
  if (absl::IsCancelled(address.status())) links->Exit(0);
  if (!address.ok()) links->Fail(address.status());
  static auto* const watch =
      new CollectiveWatch(*links, options.settings.timeout);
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
  DILOCO_LOG(INFO) << "training on device=" << device->name
                   << " threads=" << options.torch.threads
                   << " rank=" << place.rank
                   << " shard=" << ShardingName(options.settings.shard);
  if (place.rank == 0 && device->gpu && UsableCpus() < kFewestCoresOfRankZero) {
    DILOCO_LOG(WARNING) << "rank 0 has few cores, which slows every sync; give "
                           "it at least "
                        << kFewestCoresOfRankZero
                        << ", as with Slurm's --cpus-per-task cores="
                        << UsableCpus();
  }
  RankServer server(options.torch,
                    {place.rank, place.ranks, place.local_ranks,
                     options.settings.shard, group->release()},
                    options.scratch);
  if (place.rank != 0) server.Serve(*links);
  static auto* const island =
      new RankZero(*links, *watch, place.ranks, *device, std::move(server));
  return *island;
}

}  // namespace diloco
