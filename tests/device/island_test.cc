// The ranks of an island as threads over real Gloo, beside a single process.

#include <cstdlib>
#include <map>
#include <thread>

#include "absl/strings/str_cat.h"
#include "common/io/memory_file.h"
#include "common/model/fragments.h"
#include "common/model/training_cost.h"
#include "tests/device/device_case.h"
#include "worker/island/placement.h"
#include "worker/island/rank_server.h"
#include "worker/train/island/c10d_group.h"
#include "worker/train/torch_replica.h"

// Catch comes after LibTorch, whose CHECK it replaces.
#include "tests/support/catch.h"

namespace diloco::testing {
namespace {

// c10d has one flight recorder per process, and each group's first collective
// inserts into its map without a lock. Ranks that share a process would corrupt
// that map. This disables the recorder before any thread or group exists.
[[maybe_unused]] const int flight_recorder_off =
    setenv("TORCH_FR_BUFFER_SIZE", "0", /*overwrite=*/1);

struct Outcome {
  std::vector<double> figures;  // Losses and gradient norms.
  std::array<std::vector<float>, kStateBuffers> state;
  int skipped = 0;
  // A sync gives pieces of files, digests and buffers. Those of all ranks join
  // in order.
  std::map<std::string, std::string> pieces;
};

struct IslandCase : DeviceCase {
  IslandCase() {
    model.layers = 4;
    model.qk_norm = true;
  }

  // Twenty steps, with evaluations, a merge, and batches of 1 to 7 sequences.
  Outcome Train(const RankOptions& rank) const {
    const Layout layout =
        Must(ModelLayout(model, {FragmentPattern::kBalanced, 3, {}}));
    at::set_num_threads(1);
    Backend backend = MakeBackend({}, model, Precision::kFp32, false);
    if (rank.rank == rank.ranks - 1) spoil(backend.ops);
    const auto replica = Must(MakeReplicaOn(
        backend, model, layout, train, MemoryFit(micro_batch, false), rank));
    const std::vector<float> start = RandomTheta(layout, 1);
    const float* theta = rank.rank == 0 ? start.data() : nullptr;
    std::vector<float> held;
    for (const FragmentSpec& fragment : layout.fragments) {
      const ElementRange own =
          Division::Of(fragment, rank.rank, rank.ranks).own();
      held.insert(held.end(), start.begin() + own.first,
                  start.begin() + own.end());
    }
    Must(replica->Write(0, 0, layout.elements, theta));
    Outcome outcome;
    for (uint32_t step = 1; step <= 20; ++step) {
      const Batch batch = Packed(7 - step % 7, 9, step);
      const Batch part = PartOfBatch(batch, rank.rank, rank.ranks);
      const BatchTotals totals = Must(replica->Measure(batch));
      const StepResult result = Must(replica->Step(part, totals, step, 1e-3));
      outcome.skipped += result.skipped;
      if (!result.skipped)
        outcome.figures.insert(outcome.figures.end(),
                               {result.loss, result.grad_norm / 10});
      const auto evaluate = [&](std::optional<uint64_t> revision) {
        const LossSum sum =
            Must(replica->Evaluate(part, totals, revision, held.data()));
        outcome.figures.push_back(sum.loss_sum / sum.tokens);
      };
      if (step % 4 == 0) evaluate(1);
      if (step == 8) Must(replica->Write(0, 0, layout.elements / 3, theta));
      if (step % 6 == 0) evaluate(std::nullopt);
    }
    for (size_t i = 0; i < kStateBuffers; ++i) {
      outcome.state[i].resize(layout.elements);
      Must(replica->Read(i, 0, layout.elements, outcome.state[i].data()));
    }
    return outcome;
  }

  // Takes, encodes and merges one fragment in every mode, and evaluates.
  Outcome Sync(const RankOptions& rank) const {
    using Mode = Anchors::MergeMode;
    const Layout layout =
        Must(ModelLayout(model, {FragmentPattern::kBalanced, 2, {}}));
    at::set_num_threads(1);
    const auto replica = AsReplica(
        Must(MakeReplicaOn(MakeBackend({}, model, Precision::kFp32, false),
                           model, layout, train, MemoryFit(0, false), rank)));
    Anchors anchors(layout, replica.get(), rank.rank, rank.ranks);
    const auto share = [&](uint32_t fragment, const std::vector<float>& all) {
      const ElementRange own = anchors.division(fragment).own();
      return absl::MakeConstSpan(all).subspan(own.first, own.count);
    };
    for (uint32_t i = 0; i < 2; ++i) {
      const FragmentSpec& spec = layout.fragments[i];
      Must(anchors.AdoptRange(i, {spec.first, spec.elements},
                              share(i, RandomTheta(layout, 1)), Mode::kMix, 0));
    }
    const FragmentSpec& spec = layout.fragments[1];
    const std::vector<float> steps = RandomTheta(layout, 2);
    Outcome outcome;
    int round = 0;
    for (const auto& [mode, mix] : {std::pair(Mode::kMix, 0.0f),
                                    {Mode::kCarry, 0.0f},
                                    {Mode::kMixTaken, 0.3f},
                                    {Mode::kMix, 0.3f}}) {
      Must(anchors.Advance(1, share(1, steps)));
      const Anchors::Ticket ticket =
          Must(anchors.Take(1, {.flatten = ++round % 2 == 1,
                                .keep = mode == Mode::kMixTaken,
                                .feedback = Anchors::Feedback::kOn}));
      MemoryFile file;
      Must(anchors.WriteUpdate(ticket, {Codec::kInt8, {true, 7}}, file));
      anchors.SettleResidual(1, Anchors::Fate::kAccepted);
      // The rank's own update serves as its share of the change.
      std::optional<PartReader> change;
      const std::string bytes = file.Take();
      if (!bytes.empty()) {
        change = Must(
            PartReader::Open(std::make_unique<MemoryFile>(bytes), "update"));
        outcome.pieces[absl::StrCat("update ", round)] =
            bytes.substr(PartPrefixBytes(change->header().elements));
        for (const Digest& block : Must(anchors.BlocksAfter(1, *change)))
          outcome.pieces[absl::StrCat("digest ", round)] += block.ToBytes();
      }
      Must(anchors.MergeShare(1, change ? &*change : nullptr, mode, mix));
      if (round == 3) Must(anchors.ReturnResidual(1, 0.5f, nullptr));
    }
    for (const Anchors::Held& held : anchors.AllHeld()) {
      const bool other = held.name == kAnchorBuffer && held.first < spec.first;
      if (other || held.values.empty()) continue;
      outcome.pieces[held.name].append(
          reinterpret_cast<const char*>(held.values.data()),
          held.values.size() * sizeof(float));
    }
    outcome.state[0].resize(layout.elements);
    Must(replica->ReadParameters(0, absl::MakeSpan(outcome.state[0])));
    // Every rank evaluates the whole batch, so each sum is as many times
    // larger.
    const Batch batch = Packed(1, 9);
    const auto evaluate = [&](const LossSum& sum) {
      outcome.figures.push_back(sum.loss_sum / rank.ranks);
    };
    evaluate(Must(replica->EvaluateAt(anchors.values(), 1, batch)));
    evaluate(Must(replica->Evaluate(batch)));
    return outcome;
  }

  std::vector<Outcome> OnRanks(int ranks, Sharding sharding,
                               Outcome (IslandCase::*work)(const RankOptions&)
                                   const) const {
    Socket listener = Must(Socket::Listen(true, 0));
    const int port = listener.LocalAddress().port, fd = listener.Release();
    std::vector<Outcome> outcomes(ranks);
    std::vector<std::unique_ptr<Collectives>> groups(ranks);
    std::vector<std::jthread> threads(ranks);
    for (int rank = 0; rank < ranks; ++rank) {
      threads[rank] = std::jthread([&, rank] {
        groups[rank] = Must(ConnectGloo({rank, ranks, "127.0.0.1", port, fd,
                                         "127.0.0.1", absl::Minutes(2)}));
        outcomes[rank] =
            (this->*work)({rank, ranks, 1, sharding, groups[rank].get()});
      });
    }
    threads.clear();
    return outcomes;
  }

  Outcome CheckAgainstOneProcess(int ranks, Sharding sharding) const {
    CAPTURE(ranks, ShardingName(sharding));
    const Outcome alone = Train({});
    const std::vector<Outcome> outcomes =
        OnRanks(ranks, sharding, &IslandCase::Train);
    for (const Outcome& outcome : outcomes)
      CHECK(outcome.figures == outcomes[0].figures);
    REQUIRE(outcomes[0].figures.size() == alone.figures.size());
    double worst = 0;
    for (size_t i = 0; i < alone.figures.size(); ++i)
      worst =
          std::max(worst, std::abs(outcomes[0].figures[i] - alone.figures[i]));
    CHECK(worst < 1e-5);
    for (size_t i = 0; i < kStateBuffers; ++i)
      CHECK(RelativeDistance(outcomes[0].state[i], alone.state[i]) < 1e-4);
    return outcomes[0];
  }

  int64_t micro_batch = 0;
  std::function<void(Ops&)> spoil = [](Ops&) {};  // The last rank's fault.
};

TEST_CASE_METHOD(IslandCase, "ranks follow the loss of one process",
                 "[island]") {
  const int ranks = GENERATE(2, 3, 4);
  model.tied = ranks == 3;
  micro_batch = ranks == 4 ? 0 : 2;
  for (const Sharding sharding : kShardings)
    CHECK(CheckAgainstOneProcess(ranks, sharding).skipped == 0);
}

TEST_CASE_METHOD(IslandCase, "ranks sync with the bits of one process",
                 "[island]") {
  // A fragment has three frames, which cut its matrices. Four ranks are too
  // many.
  model.layers = 1, model.hidden = 32, model.ffn = 9001, model.vocab = 9000;
  model.tied = true;
  const Outcome alone = Sync({});
  REQUIRE(FrameCount(std::ssize(alone.pieces.at(kAnchorBuffer)) / 4) == 3);
  for (const auto& [ranks, sharding] : {std::pair(2, Sharding::kNone),
                                        {3, Sharding::kOptimizer},
                                        {4, Sharding::kGradients}}) {
    const std::vector<Outcome> island =
        OnRanks(ranks, sharding, &IslandCase::Sync);
    std::map<std::string, std::string> joined;
    for (const Outcome& rank : island) {
      for (const auto& [name, piece] : rank.pieces) joined[name] += piece;
    }
    for (const auto& [name, whole] : alone.pieces) {
      INFO(island.size() << " ranks: " << name);
      CHECK((joined[name] == whole));
    }
    CHECK((island[0].state == alone.state));
    for (size_t i = 0; i < alone.figures.size(); ++i)
      CHECK(island[0].figures[i] == Approx(alone.figures[i]).epsilon(1e-6));
  }
}

TEST_CASE_METHOD(IslandCase, "ranks agree on a coupled head's second moment",
                 "[island]") {
  train.coupled_head = true;
  model.tied = GENERATE(false, true);
  for (const Sharding sharding : kShardings)
    CHECK(CheckAgainstOneProcess(3, sharding).skipped == 0);
}

TEST_CASE_METHOD(IslandCase, "ranks with Muon follow one process", "[island]") {
  const int ranks = GENERATE(2, 3);
  train.optimizer = FindInnerOptimizer("muon");
  model.tied = train.coupled_head = ranks == 3;
  spoil = [](Ops& ops) {
    ops.swiglu_backward = [real = ops.swiglu_backward, calls = 0](
                              Ops::In dy, Ops::Out x) mutable {
      real(dy, x);
      if (++calls == 7) x.fill_(NAN);
    };
  };
  for (const Sharding sharding : kShardings)
    CHECK(CheckAgainstOneProcess(ranks, sharding).skipped == 1);
}

TEST_CASE_METHOD(IslandCase, "all ranks retry when one runs out of memory",
                 "[island]") {
  train.coupled_head = GENERATE(false, true);
  train.optimizer = FindInnerOptimizer(GENERATE("adamw", "muon"));
  // The fault strikes in the backward pass, with buckets under way.
  spoil = [](Ops& ops) {
    ops.swiglu_backward = [real = ops.swiglu_backward, calls = 0](
                              Ops::In dy, Ops::Out x) mutable {
      if (++calls % 3 == 0 && dy.size(0) > 16) throw std::bad_alloc();
      real(dy, x);
    };
  };
  for (const Sharding sharding : kShardings)
    CHECK(CheckAgainstOneProcess(2, sharding).skipped == 0);
}

TEST_CASE_METHOD(IslandCase, "all ranks skip a step that is not finite on one",
                 "[island]") {
  spoil = [](Ops& ops) {
    ops.swiglu_backward = [real = ops.swiglu_backward, calls = 0](
                              Ops::In dy, Ops::Out x) mutable {
      real(dy, x);
      if (++calls == 7) x.fill_(NAN);
    };
  };
  for (const Sharding sharding : kShardings)
    CHECK(CheckAgainstOneProcess(2, sharding).skipped == 1);
}

// NCCL works in place, and Meta tensors have no values to move.
struct NoTraffic final : Collectives {
  Wait AllReduce(at::Tensor) override {
    return [] {};
  }
  Wait ReduceScatter(at::Tensor) override {
    return [] {};
  }
  Wait AllGather(at::Tensor) override {
    return [] {};
  }
  Wait Reduce(at::Tensor, int) override {
    return [] {};
  }
  Wait Broadcast(at::Tensor, int) override {
    return [] {};
  }
};

TEST_CASE_METHOD(DeviceCase, "Llama 3 8B fits in 60 GB on each of 8 ranks",
                 "[island]") {
  model.layers = 32, model.hidden = 4096, model.ffn = 14336;
  model.heads = 32, model.kv_heads = 8, model.head_dim = 128;
  model.vocab = 128256, model.max_positions = 4096;
  const Sharding sharding =
      GENERATE(Sharding::kGradients, Sharding::kOptimizer);
  const bool recompute = GENERATE(false, true);
  const Device meta = CountingMetaDevice();
  const Layout layout = LayoutOf(model);
  NoTraffic group;
  const auto replica = Must(MakeReplicaOn(
      MakeBackend(meta, model, Precision::kBf16, false), model, layout, {},
      MemoryFit(0, recompute), {7, 8, 8, sharding, &group}));
  CHECK_THAT(
      replica->Step(Packed(1, 500), {32768, 8}, 1, 1e-3).status().ToString(),
      Catch::Contains("Cannot copy out of meta"));
  const TrainingMode mode = {.gpu = true, .bf16 = true, .recompute = recompute};
  const double peak = TestDevice().peak_bytes;
  if (sharding == Sharding::kGradients) CHECK(peak < 60e9);
  CHECK(RankStateBytes(model, layout.elements, mode, 8, sharding) +
            ActivationBytes(model, 4096, mode) ==
        Approx(peak).epsilon(0.02));
}

TEST_CASE("the first host of a Slurm node list", "[island]") {
  CHECK(FirstSlurmHost("node-a") == "node-a");
  CHECK(FirstSlurmHost("a,b[1-2]") == "a");
  CHECK(FirstSlurmHost("gpu-[003-005,9],login") == "gpu-003");
  CHECK(FirstSlurmHost("r[2,4]n[07-08]-ib") == "r2n07-ib");
}

}  // namespace

}  // namespace diloco::testing
