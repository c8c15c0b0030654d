// The keys of the run file's section `train`.
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/config/learning_rate.h"
#include "coordinator/config/config_fields.h"
#include "coordinator/config/derived.h"

namespace diloco {
namespace {

Field OptimizerField(TrainSettings* train) {
  std::vector<std::pair<std::string, const InnerOptimizer*>> names;
  std::string doc = "Inner optimiser.";
  for (const InnerOptimizer& optimizer : kInnerOptimizers) {
    names.emplace_back(optimizer.name, &optimizer);
    absl::StrAppend(&doc, " `", optimizer.name, "` ", optimizer.doc, ".");
  }
  doc += " Default: `muon` for a new model, otherwise `adamw`.";
  return {.path = "train.optimizer.name",
          .value = Choice(&train->optimizer, std::move(names)),
          .doc = std::move(doc)};
}

}  // namespace

void AddTrainFields(FieldTable& table, RunConfig* config) {
  TrainSettings* train = &config->train;
  const Change boundary = Change::kBoundary;
  table.Add({.path = "train.tokens",
             .value = OrSteps(Count(&train->tokens, 1, kMaxTokens),
                              &config->in_steps.tokens),
             .doc = "Length of the run, in aggregated tokens from all workers. "
                    "Steps count for each of `join.expected`, or else "
                    "`join.wait_for`, workers.",
             .change = boundary,
             .required = true});
  table.Add({.path = "train.batch_tokens",
             .value = Count(&train->batch_tokens, 1, 1'000'000'000),
             .doc = "Tokens per inner step on each worker; must be a multiple "
                    "of `data.seq_len`.",
             .change = boundary,
             .required = true});
  table.Add({.path = "train.precision",
             .value = Choice<Precision>(
                 &train->precision,
                 {{"fp32", Precision::kFp32}, {"bf16", Precision::kBf16}}),
             .doc = "Precision of the forward and backward passes. Weights, "
                    "gradients and moments stay in fp32. A worker without bf16 "
                    "hardware computes in fp32. Use `bf16` on GPUs. Default: "
                    "`bf16` in a run that needs GPUs.",
             .change = boundary});
  table.Add({.path = "train.max_skipped_steps",
             .value = Count(&train->max_skipped_steps, 1u, 1000000u),
             .doc = "Consecutive non-finite steps after which a worker exits.",
             .change = boundary});
  table.Add(OptimizerField(train));
  table.Add({.path = "train.optimizer.lr",
             .value = Real(&train->lr, kRateBounds),
             .doc = "Peak inner learning rate. Default: [a "
                    "rule](../configuration.md#defaults).",
             .change = boundary});
  table.Add({.path = "train.optimizer.betas",
             .value = OrDerived(
                 RealList({&train->beta1, &train->beta2}, kDecayBounds),
                 kBetasKey, config),
             .doc = "Decay rates of AdamW's moments. The first is also Muon's "
                    "momentum. `auto` derives the second from "
                    "the batch. Default: `auto`."});
  table.Add({.path = "train.optimizer.eps",
             .value = Real(&train->eps, {1e-30, 1}),
             .doc = "AdamW epsilon."});
  table.Add({.path = "train.optimizer.weight_decay",
             .value = OrDerived(Real(&train->weight_decay, {0, 10}),
                                kWeightDecayKey, config),
             .doc = "Decoupled weight decay, applied to matrices only. `auto` "
                    "lowers it for long runs and strong outer steps. Default: "
                    "[a rule](../configuration.md#defaults)."});
  table.Add({.path = "train.optimizer.clip",
             .value = Real(&train->clip, {0, 1e6}),
             .doc = "Maximum global gradient norm; 0 disables clipping."});
  table.Add({.path = "train.optimizer.coupled_head",
             .value = Bool(&train->coupled_head),
             .doc = "Average AdamW's second moment over the output head (the "
                    "embedding, if tied) before each step. Use it when workers "
                    "have different kinds of text."});
  table.Add({.path = "train.schedule.shape",
             .value = Choice<ScheduleShape>(
                 &train->schedule,
                 {std::begin(kScheduleShapes), std::end(kScheduleShapes)}),
             .doc = "Shape of the inner learning-rate schedule. `wsd` is "
                    "warm-up, stable, decay.",
             .change = boundary});
  table.Add({.path = "train.schedule.warmup_tokens",
             .value = OrSteps(Count(&train->warmup_tokens, 0, kMaxTokens),
                              &config->in_steps.warmup),
             .doc = "Length of the linear warm-up, in tokens from all workers. "
                    "Default: [a rule](../configuration.md#defaults).",
             .change = boundary});
  table.Add({.path = "train.schedule.decay_share",
             .value = Real(&train->decay_share, kShareBounds),
             .doc = "For `wsd`: fraction of the run spent in the final decay.",
             .change = boundary});
  table.Add({.path = "train.schedule.min_lr",
             .value = Real(&train->min_lr, kShareBounds),
             .doc = "Final learning rate, as a fraction of the peak.",
             .change = boundary});
}

}  // namespace diloco
