#include "worker/train/torch_replica.h"

#include <algorithm>
#include <cmath>
#include <optional>

#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "common/model/training_cost.h"
#include "worker/train/adamw.h"
#include "worker/train/batch_tensors.h"
#include "worker/train/kernels/host_memory.h"
#include "worker/train/torch_guard.h"
#include "worker/train/transformer.h"

namespace diloco {
namespace {

// Some CUDA kernels have had faults beyond this many elements.
constexpr int64_t kLargestActivation = 1 << 30;

// What training needs of a device's memory, against what the device has.
class MemoryBudget {
 public:
  MemoryBudget(const Backend& backend, ModelConfig model, int64_t elements)
      : model_(std::move(model)),
        elements_(elements),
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

  // Running out with nothing left to try is final, unless another process holds
  // the memory.
  absl::Status Explain(const absl::Status& status, int64_t seq_len) const {
    if (!absl::IsResourceExhausted(status)) return status;
    if (gpu_ && Need(seq_len, true) < total_ / 2) {
      return absl::UnavailableError(absl::StrFormat(
          "out of memory: the model does not fit on %s, although it needs only "
          "about %.3g of %.3g GB; see nvidia-smi for other processes",
          device_, Need(seq_len, true) / 1e9, total_ / 1e9));
    }
    return absl::InvalidArgumentError(absl::StrFormat(
        "out of memory: the model does not fit on %s. One sequence of %d "
        "tokens with recomputation needs about %.3g GB, and the device has "
        "%.3g GB for all its processes. "
        "Use a larger or idle device, a smaller model or a shorter seq_len "
        "(see dilococtl plan)",
        device_, seq_len, Need(seq_len, true) / 1e9, total_ / 1e9));
  }

 private:
  uint64_t Need(int64_t tokens, bool recompute) const {
    const TrainingMode mode = {gpu_, bf16_, recompute};
    // A CPU also holds the anchors.
    return TrainingStateBytes(elements_, mode) +
           (gpu_ ? 0 : sizeof(float) * elements_) +
           ActivationBytes(model_, tokens, mode);
  }

  const ModelConfig model_;
  const int64_t elements_;
  const std::string device_;
  const uint64_t total_;
  const bool gpu_, bf16_;
};

class TorchReplica final : public Replica {
 public:
  TorchReplica(const Backend& backend, const ModelConfig& model,
               const Layout& layout, const TrainSettings& train, MemoryFit fit,
               MemoryBudget budget)
      : backend_(backend),
        model_(model),
        layout_(layout),
        budget_(std::move(budget)),
        fit_(fit),
        peak_flops_(backend.PeakFlops()),
        values_(FlatZeros()),
        grads_(FlatZeros()),
        working_(values_.to(backend.activations)),
        weights_(BindWeights(model, layout, working_, grads_)),
        transformer_(model, backend.ops, values_.device()),
        optimizer_(train, layout, backend_.ops, values_, grads_) {}

  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override {
    RETURN_IF_ERROR(CheckBatch(model_, batch));
    StepResult result;
    result.tokens = CountedPredictions(batch, 0, batch.windows);
    result.skipped = result.tokens == 0;
    if (result.skipped) return result;
    const double scale = 1.0 / static_cast<double>(result.tokens);
    revision_in_grads_.reset();
    at::Tensor totals;  // Loss, z-loss and gradient norm.
    RETURN_IF_ERROR(
        Fitted("training step", batch, [&](int64_t size, bool recompute) {
          grads_.zero_();
          const at::Tensor losses =
              SumOverMicroBatches(batch, size, [&](const auto& inputs) {
                return transformer_.LossAndGradient(weights_, inputs, scale,
                                                    recompute);
              });
          totals = at::cat({losses * scale, optimizer_.GradientNorm().view(1)});
        }));
    const absl::Status stepped = Guarded("optimiser step", [&] {
      optimizer_.Step(steps_ + 1, lr, totals[0], totals[2]);
      RefreshWorkingCopy(0, layout_.elements);
      totals = totals.cpu();
      result.memory_bytes = backend_.PeakMemoryBytes();
      return absl::OkStatus();
    });
    // The state may be half updated, and must not be checkpointed.
    if (!stepped.ok()) return absl::InternalError(stepped.message());
    const auto* read = totals.const_data_ptr<double>();
    result.loss = read[0];
    result.z_loss = read[1];
    result.grad_norm = read[2];
    result.skipped = !std::isfinite(result.loss + result.grad_norm);
    if (!result.skipped) ++steps_;
    const int64_t length = batch.ids_per_window - 1;
    result.seconds_at_peak = TrainingFlopsPerToken(model_, length) *
                             batch.windows * length / peak_flops_;
    result.memory_total_bytes = budget_.total();
    return result;
  }

  absl::StatusOr<LossSum> Evaluate(const Batch& batch) override {
    return SumLoss(weights_, batch);
  }

  // A GPU holds theta in the gradient buffer, which is free between steps.
  absl::StatusOr<LossSum> EvaluateAt(absl::Span<const float> theta,
                                     uint64_t revision,
                                     const Batch& batch) override {
    return Guarded("evaluation", [&] {
      at::Tensor flat = ValuesOver(theta);
      if (backend_.gpu()) {
        const at::Tensor room =
            grads_.view(working_.scalar_type()).narrow(0, 0, flat.numel());
        if (revision_in_grads_ != revision) CopyInPieces(flat, room);
        revision_in_grads_ = revision;
        flat = room;
      }
      return SumLoss(BindWeights(model_, layout_, flat), batch);
    });
  }

  absl::Status ReadParameters(int64_t first, absl::Span<float> out) override {
    return Read(values_, first, out);
  }
  absl::Status WriteParameters(int64_t first,
                               absl::Span<const float> values) override {
    return Write(values_, first, values);
  }
  std::vector<std::string> optimizer_buffers() const override {
    return {"exp_avg", "exp_avg_sq"};
  }
  absl::Status ReadOptimizer(size_t buffer, int64_t first,
                             absl::Span<float> out) override {
    return Read(optimizer_.moment(buffer), first, out);
  }
  absl::Status WriteOptimizer(size_t buffer, int64_t first,
                              absl::Span<const float> values) override {
    return Write(optimizer_.moment(buffer), first, values);
  }
  uint64_t optimizer_steps() const override { return steps_; }
  void set_optimizer_steps(uint64_t steps) override { steps_ = steps; }

 private:
  at::Tensor FlatZeros() const {
    const at::Tensor like =
        at::empty({0}, backend_.activations.dtype(at::kFloat));
    return backend_.ops.empty({layout_.elements}, like).zero_();
  }

  void RefreshWorkingCopy(int64_t first, int64_t count) {
    if (working_.scalar_type() == at::kFloat) return;
    CopyInPieces(values_.narrow(0, first, count),
                 working_.narrow(0, first, count));
  }

  static absl::Status Read(const at::Tensor& flat, int64_t first,
                           absl::Span<float> out) {
    return Guarded("reading from the device", [&] {
      ValuesOver(out).copy_(flat.narrow(0, first, std::ssize(out)));
      return absl::OkStatus();
    });
  }

  absl::Status Write(const at::Tensor& flat, int64_t first,
                     absl::Span<const float> values) {
    return Guarded("writing to the device", [&] {
      flat.narrow(0, first, std::ssize(values)).copy_(ValuesOver(values));
      if (flat.is_same(values_)) RefreshWorkingCopy(first, std::ssize(values));
      return absl::OkStatus();
    });
  }

  // Runs pass(micro-batch, recompute), which must be safe to repeat.
  absl::Status Fitted(absl::string_view what, const Batch& batch,
                      const std::function<void(int64_t, bool)>& pass) {
    const int64_t length = batch.ids_per_window - 1;
    const int64_t widest = std::max(
        {2 * model_.ffn, 3 * model_.heads * model_.head_dim, model_.hidden});
    const int64_t most = std::clamp<int64_t>(
        kLargestActivation / (widest * length), 1, batch.windows);
    const auto attempt = [&](int64_t size, bool recompute) {
      RETURN_IF_ERROR(budget_.Check(size * length, recompute));
      absl::Status status = Guarded(what, [&] {
        pass(size, recompute);
        return absl::OkStatus();
      });
      TrimHostCache();
      if (!status.ok()) TrimHostCache();  // Frees this attempt's blocks too.
      return status;
    };
    return budget_.Explain(fit_.Run(most, attempt), length);
  }

  at::Tensor SumOverMicroBatches(
      const Batch& batch, int64_t size,
      const std::function<at::Tensor(const Transformer::Inputs&)>& losses) {
    at::Tensor sum = at::zeros({2}, values_.options().dtype(at::kDouble));
    for (int64_t first = 0; first < batch.windows; first += size) {
      const int64_t count = std::min(size, batch.windows - first);
      if (CountedPredictions(batch, first, count) == 0) continue;
      sum.add_(losses(MakeInputs(batch, first, count, values_.device())));
    }
    return sum;
  }

  absl::StatusOr<LossSum> SumLoss(const ModelWeights& weights,
                                  const Batch& batch) {
    RETURN_IF_ERROR(CheckBatch(model_, batch));
    LossSum sum;
    sum.tokens = CountedPredictions(batch, 0, batch.windows);
    RETURN_IF_ERROR(Fitted("evaluation", batch, [&](int64_t size, bool) {
      const at::Tensor losses =
          SumOverMicroBatches(batch, size, [&](const auto& inputs) {
            return transformer_.Loss(weights, inputs);
          });
      sum.loss_sum = losses[0].item<double>();
    }));
    return sum;
  }

  const Backend backend_;
  const ModelConfig model_;
  const Layout layout_;
  const MemoryBudget budget_;
  MemoryFit fit_;
  const double peak_flops_;
  const at::Tensor values_, grads_;
  const at::Tensor working_;  // values_ itself in fp32.
  const ModelWeights weights_;
  const Transformer transformer_;
  AdamW optimizer_;
  uint64_t steps_ = 0;
  std::optional<uint64_t> revision_in_grads_;
};

}  // namespace

absl::StatusOr<std::unique_ptr<Replica>> MakeReplicaOn(
    const Backend& backend, const ModelConfig& model, const Layout& layout,
    const TrainSettings& train, MemoryFit fit) {
  const MemoryBudget budget(backend, model, layout.elements);
  std::unique_ptr<Replica> replica;
  const absl::Status made = Guarded("trainer", [&] {
    RETURN_IF_ERROR(budget.Check(train.seq_len, /*recompute=*/true));
    replica = std::make_unique<TorchReplica>(backend, model, layout, train, fit,
                                             budget);
    return absl::OkStatus();
  });
  RETURN_IF_ERROR(budget.Explain(made, train.seq_len));
  return replica;
}

}  // namespace diloco
