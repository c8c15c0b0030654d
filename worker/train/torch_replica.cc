#include "worker/train/torch_replica.h"

#include <algorithm>
#include <cmath>
#include <optional>

#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "common/model/training_cost.h"
#include "worker/train/batch_tensors.h"
#include "worker/train/gradient_reducer.h"
#include "worker/train/kernels/host_memory.h"
#include "worker/train/model_state.h"
#include "worker/train/optimizer.h"
#include "worker/train/slow_step_log.h"
#include "worker/train/torch_guard.h"
#include "worker/train/transformer.h"

namespace diloco {
namespace {

// Some CUDA kernels have had faults beyond this many elements.
constexpr int64_t kLargestActivation = 1 << 30;
// Documents are a grid dimension of CUDA's attention kernels.
constexpr int64_t kMostGpuDocuments = 65535;

// Returns the device memory that LibTorch has cached to the driver.
void EmptyDeviceCache(const Backend& backend) {
  if (backend.gpu()) CurrentGpuPlatform()->EmptyCache();
}

// Empties the cache once a replica's tensors are gone. The next replica would
// otherwise take parts of their blocks, whose rest could then never be freed.
class CacheEmptier {
 public:
  explicit CacheEmptier(const Backend& backend) : backend_(backend) {}
  CacheEmptier(const CacheEmptier&) = delete;
  CacheEmptier& operator=(const CacheEmptier&) = delete;
  ~CacheEmptier() { EmptyDeviceCache(backend_); }

 private:
  const Backend& backend_;
};

bool CanShardFurther(const RankOptions& rank) {
  return rank.ranks > 1 && rank.sharding != Sharding::kGradients;
}

// What training needs of a device's memory, against what the device has.
class MemoryBudget {
 public:
  MemoryBudget(const Backend& backend, ModelConfig model, int64_t elements,
               const InnerOptimizer* optimizer, const RankOptions& rank)
      : model_(std::move(model)),
        elements_(elements),
        optimizer_(optimizer),
        rank_(rank),
        device_(backend.device.name),
        total_(backend.TotalMemoryBytes()),
        gpu_(backend.gpu()),
        bf16_(backend.precision == Precision::kBf16) {}

  uint64_t total() const { return total_; }

  // A GPU reports that it is full. Linux kills the process instead, so on a CPU
  // the estimate decides.
  absl::Status Check(int64_t tokens, bool recompute) const {
    if (gpu_ || Need(tokens, recompute) <= total_) return absl::OkStatus();
    return absl::ResourceExhaustedError("out of memory");
  }

  // Returns whether training takes so much of a GPU that it may not fit.
  bool IsTight(int64_t seq_len) const {
    return gpu_ && Need(seq_len, true) >= total_ / 2;
  }

  // Running out with nothing left to try is final, unless another process holds
  // the memory.
  absl::Status Explain(const absl::Status& status, int64_t seq_len) const {
    if (!absl::IsResourceExhausted(status)) return status;
    if (gpu_ && !IsTight(seq_len)) {
      return absl::UnavailableError(absl::StrFormat(
          "out of memory: the model does not fit on %s, although it needs only "
          "about %.3g of %.3g GB; see nvidia-smi for other processes",
          device_, Need(seq_len, true) / 1e9, total_ / 1e9));
    }
    return absl::InvalidArgumentError(absl::StrFormat(
        "out of memory: the model does not fit on %s%s. One sequence of %d "
        "tokens with recomputation needs about %.3g GB%sthe device has "
        "%.3g GB for all its processes. Use %s, a larger or idle device, a "
        "smaller model or a shorter seq_len (see dilococtl plan --ranks)%s",
        device_,
        rank_.ranks == 1
            ? ""
            : absl::StrCat(" with ", rank_.ranks, " ranks and island.shard ",
                           ShardingName(rank_.sharding)),
        seq_len, Need(seq_len, true) / 1e9,
        gpu_ ? " for its tensors alone. With workspaces, fragmentation and "
               "CUDA's reserve, that is more than is free: "
             : ", and ",
        total_ / 1e9, HowToDivideFurther(),
        gpu_
            ? ". Up to 2 GB are left to CUDA, and in an island as much to "
              "NCCL, unless PYTORCH_ALLOC_CONF sets per_process_memory_fraction"
            : ""));
  }

  // Adds the remedy to a lack of memory that smaller passes cannot cure.
  absl::Status Advise(const absl::Status& status) const {
    if (!absl::IsResourceExhausted(status)) return status;
    return absl::ResourceExhaustedError(
        absl::StrCat(device_, " is full; use ", HowToDivideFurther(),
                     ", or a larger or idle device: ", status.message()));
  }

 private:
  const char* HowToDivideFurther() const {
    if (CanShardFurther(rank_)) {
      return rank_.sharding == Sharding::kNone ? "--island-shard optimizer"
                                               : "--island-shard gradients";
    }
    return gpu_ ? "more GPUs (--ranks, --nodes)" : "more machines (--nodes)";
  }

  uint64_t Need(int64_t tokens, bool recompute) const {
    const TrainingMode mode = {gpu_, bf16_, recompute, optimizer_};
    const uint64_t own =
        RankStateBytes(model_, elements_, mode, rank_.ranks, rank_.sharding) +
        ActivationBytes(model_, tokens, mode);
    // A CPU also holds a share of the anchors, and the node's other ranks.
    const uint64_t anchors = sizeof(float) * elements_ / rank_.ranks;
    return gpu_ ? own : (own + anchors) * rank_.local_ranks;
  }

  const ModelConfig model_;
  const int64_t elements_;
  const InnerOptimizer* const optimizer_;
  const RankOptions rank_;
  const std::string device_;
  const uint64_t total_;
  const bool gpu_, bf16_;
};

class TorchReplica final : public RankReplica {
 public:
  TorchReplica(const Backend& backend, const ModelConfig& model,
               const Layout& layout, const TrainSettings& train, MemoryFit fit,
               MemoryBudget budget, const RankOptions& rank)
      : backend_(backend),
        model_(model),
        train_(train),
        rank_(rank),
        budget_(std::move(budget)),
        fit_(fit),
        peak_flops_(backend.PeakFlops() * rank.ranks),
        state_(backend, model, layout, *train.optimizer, rank),
        transformer_(model, backend.ops, backend.activations.device()),
        optimizer_(MakeOptimizer({train, backend_, layout, rank, state_})) {}

  // Runs the smallest pass that a step can fall back to, and throws if memory
  // runs out. The pass involves no other rank, and the next step discards its
  // gradients.
  void RehearseSmallestPass() {
    Batch batch;
    batch.windows = 1;
    batch.ids_per_window = train_.seq_len + 1;
    batch.ids.resize(batch.ids_per_window);
    transformer_.LossAndGradient(
        state_.Weights(),
        MakeInputs(batch, 0, 1, backend_.activations.device()), 1,
        /*recompute=*/true, [] {});
  }

  absl::StatusOr<BatchTotals> Measure(const Batch& batch) const override {
    RETURN_IF_ERROR(CheckBatch(model_, batch));
    return BatchTotals{CountedPredictions(batch, 0, batch.windows),
                       batch.windows};
  }

  absl::StatusOr<StepResult> Step(const Batch& part, BatchTotals totals,
                                  uint64_t number, double lr) override {
    const double scale = 1.0 / static_cast<double>(totals.tokens);
    const int64_t length = part.ids_per_window - 1;
    const double seconds_at_peak = TrainingFlopsPerToken(model_, length) *
                                   totals.windows * length / peak_flops_;
    const auto attempt = [&](const Passes& passes) {
      if (rank_.rank == 0) slow_step_.Begin(seconds_at_peak);
      int64_t done = 0;
      const ModelWeights& weights = state_.Weights();
      GradientReducer reducer(state_, rank_, passes.count);
      at::Tensor sums = RunPasses(
          part, passes,
          [&](const auto& inputs) {
            return transformer_.LossAndGradient(weights, inputs, scale,
                                                passes.recompute,
                                                [&] { reducer.BucketDone(); });
          },
          [&] {
            reducer.PassDone();
            if (rank_.rank == 0) slow_step_.PassDone(++done, passes.count);
          });
      sums.narrow(0, kSquares, 1).add_(reducer.SumSquares(backend_.ops));
      optimizer_->AddCoupledMean(sums[kCoupledMean]);
      SumOverRanks(sums);
      optimizer_->Step(
          DescribeStep(train_, number, lr, sums[kLoss], sums[kSquares].sqrt()),
          sums[kCoupledMean]);
      state_.Publish();
      return sums;
    };
    ASSIGN_OR_RETURN(const Sums sums,
                     Fitted("training step", part, totals, attempt));
    StepResult result;
    result.tokens = totals.tokens;
    result.loss = sums[kLoss] * scale;
    result.z_loss = sums[kZLoss] * scale;
    result.grad_norm = std::sqrt(sums[kSquares]);
    result.skipped = !std::isfinite(result.loss + result.grad_norm);
    result.seconds_at_peak = seconds_at_peak;
    result.memory_bytes = backend_.PeakMemoryBytes();
    result.memory_total_bytes = budget_.total();
    return result;
  }

  absl::StatusOr<LossSum> Evaluate(const Batch& part, BatchTotals totals,
                                   std::optional<uint64_t> revision,
                                   const float* theta) override {
    const auto attempt = [&](const Passes& passes) {
      const ModelWeights weights =
          revision.has_value()
              ? state_.WeightsAt(theta, *revision, train_.precision)
              : state_.Weights();
      at::Tensor sums = RunPasses(
          part, passes,
          [&](const auto& inputs) {
            return transformer_.Loss(weights, inputs);
          },
          [] {});
      SumOverRanks(sums);
      return sums;
    };
    ASSIGN_OR_RETURN(const Sums sums,
                     Fitted("evaluation", part, totals, attempt));
    return LossSum{sums[kLoss], totals.tokens};
  }

  absl::Status Read(size_t buffer, int64_t first, int64_t count,
                    float* out) override {
    return Try("reading from the device", [&] {
      state_.Read(buffer, Division::OnRankZero({first, count}, rank_.rank),
                  out);
    });
  }
  absl::Status Write(size_t buffer, int64_t first, int64_t count,
                     const float* values) override {
    return Try("writing to the device", [&] {
      state_.Write(buffer, Division::OnRankZero({first, count}, rank_.rank),
                   values);
    });
  }
  absl::Status ReadParts(const Division& range, float* own) override {
    return Try("reading from the device", [&] { state_.Read(0, range, own); });
  }
  absl::Status WriteState(size_t buffer, const Division& range,
                          const float* own) override {
    return Try("writing to the device",
               [&] { state_.Write(buffer, range, own); });
  }
  absl::Status Blend(const Division& range, float keep,
                     const float* addend) override {
    return Try("merging on the device",
               [&] { state_.Blend(range, keep, addend); });
  }
  absl::Status ReadFlattened(absl::Span<const HiddenMatrix> matrices) override {
    return Try("flattening an update", [&] { state_.ReadFlattened(matrices); });
  }

  std::vector<absl::Span<float>> InPlace(int64_t first,
                                         int64_t count) override {
    return state_.InPlace(first, count);
  }
  std::shared_ptr<void> Pin(absl::Span<float> memory) override {
    if (!backend_.gpu() || memory.empty()) return nullptr;
    const DeviceWatch::Call watched("pinning of memory");
    return CurrentGpuPlatform()->Pin(memory.data(),
                                     memory.size() * sizeof(float));
  }

  std::vector<std::pair<int64_t, int64_t>> Share() const override {
    std::vector<std::pair<int64_t, int64_t>> share;
    for (const auto& range :
         state_.partition().Find(0, INT64_MAX, rank_.rank, rank_.ranks))
      share.emplace_back(range.first, range.count);
    return share;
  }
  absl::Status ReadShare(size_t buffer, int64_t first,
                         absl::Span<float> out) override {
    return Try("reading from the device",
               [&] { state_.ReadOwned(buffer, first, ValuesOver(out)); });
  }

 private:
  // What the ranks add up. One that ran out of memory contributes NaN to all of
  // them. Every rank then skips the step, and learns why from kFits.
  enum { kLoss, kZLoss, kSquares, kCoupledMean, kFits, kSums };
  using Sums = std::array<double, kSums>;

  struct Passes {
    int64_t count, sequences;
    bool recompute;
  };

  absl::Status Try(absl::string_view what,
                   const std::function<void()>& body) const {
    return budget_.Advise(Guarded(what, [&] {
      body();
      return absl::OkStatus();
    }));
  }

  // Repeats the attempt with smaller passes until it fits on every rank.
  absl::StatusOr<Sums> Fitted(
      absl::string_view what, const Batch& part, BatchTotals totals,
      const std::function<at::Tensor(const Passes&)>& attempt) {
    const int64_t length = part.ids_per_window - 1;
    const int64_t windows = (totals.windows + rank_.ranks - 1) / rank_.ranks;
    const int64_t widest = std::max(
        {2 * model_.ffn, 3 * model_.heads * model_.head_dim, model_.hidden});
    int64_t most = kLargestActivation / (widest * length);
    if (backend_.gpu()) {
      most = std::min(most, kMostGpuDocuments / MostDocumentsPerWindow(part));
    }
    most = std::clamp<int64_t>(most, 1, windows);
    Sums sums = {};
    const auto run = [&](int64_t size, bool recompute) {
      const absl::Status status = Try(what, [&] {
        const at::Tensor host =
            attempt({(windows + size - 1) / size, size, recompute}).cpu();
        std::copy_n(host.const_data_ptr<double>(), kSums, sums.begin());
      });
      // The state may be half updated, and must not be checkpointed.
      if (!status.ok()) return absl::InternalError(status.message());
      TrimHostCache();
      if (!std::isnan(sums[kFits])) return absl::OkStatus();
      DeviceWatch::Global().Forget(what);
      TrimHostCache();  // Frees this attempt's blocks too.
      EmptyDeviceCache(backend_);
      return absl::ResourceExhaustedError("out of memory");
    };
    RETURN_IF_ERROR(budget_.Explain(fit_.Run(most, run), length));
    return sums;
  }

  at::Tensor RunPasses(
      const Batch& part, const Passes& passes,
      const std::function<at::Tensor(const Transformer::Inputs&)>& losses,
      const std::function<void()>& pass_done) {
    at::Tensor sums =
        at::zeros({kSums}, backend_.activations.dtype(at::kDouble));
    absl::Status status = budget_.Check(
        passes.sequences * (part.ids_per_window - 1), passes.recompute);
    for (int64_t pass = 0; pass < passes.count; ++pass) {
      const int64_t first = pass * passes.sequences;
      const int64_t count = std::min(passes.sequences, part.windows - first);
      if (status.ok() && count > 0 &&
          CountedPredictions(part, first, count) > 0) {
        status = Try("micro-batch", [&] {
          sums.narrow(0, kLoss, 2)
              .add_(losses(MakeInputs(part, first, count, sums.device())));
        });
        // The kernels that end the step may need memory outside the cache.
        if (!status.ok()) EmptyDeviceCache(backend_);
      }
      if (absl::IsInternal(status))
        throw std::runtime_error(std::string(status.message()));
      pass_done();
    }
    if (!status.ok()) sums.fill_(NAN);
    return sums;
  }

  void SumOverRanks(const at::Tensor& sums) const {
    if (rank_.ranks > 1) rank_.group->AllReduce(sums)();
  }

  const Backend backend_;
  const CacheEmptier emptier_{backend_};
  const ModelConfig model_;
  const TrainSettings train_;
  const RankOptions rank_;
  const MemoryBudget budget_;
  MemoryFit fit_;
  const double peak_flops_;
  SlowStepLog slow_step_{backend_.device.name, backend_.gpu()};
  ModelState state_;
  const Transformer transformer_;
  const std::unique_ptr<Optimizer> optimizer_;
};

}  // namespace

absl::StatusOr<std::unique_ptr<RankReplica>> MakeReplicaOn(
    const Backend& backend, const ModelConfig& model, const Layout& layout,
    const TrainSettings& train, MemoryFit fit, const RankOptions& rank) {
  const MemoryBudget budget(backend, model, layout.elements, train.optimizer,
                            rank);
  std::unique_ptr<TorchReplica> replica;
  const absl::Status made = Guarded("trainer", [&] {
    RETURN_IF_ERROR(budget.Check(train.seq_len, /*recompute=*/true));
    replica = std::make_unique<TorchReplica>(backend, model, layout, train, fit,
                                             budget, rank);
    // An island cannot change its shard mode once it trains.
    if (CanShardFurther(rank) && budget.IsTight(train.seq_len))
      replica->RehearseSmallestPass();
    return absl::OkStatus();
  });
  RETURN_IF_ERROR(budget.Explain(made, train.seq_len));
  return replica;
}

}  // namespace diloco
