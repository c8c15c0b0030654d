#include "worker/python/bridge/transformers_replica.h"

#include <cmath>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "worker/sync/batch_rows.h"

namespace diloco {

absl::Status TransformersReplica::Start(const std::string& worker) {
  RETURN_IF_ERROR(client_.link.Send(
      {{"op", "start"},
       {"orthogonalizes", settings_.train.optimizer->orthogonalizes},
       {"seed", absl::StrCat(settings_.seed, " ", worker)}}));
  return client_.link.Receive().status();
}

absl::StatusOr<nlohmann::json> TransformersReplica::Compute(
    nlohmann::json request, const Batch& batch) {
  const int64_t length = batch.ids_per_window - 1;
  const int64_t predictions = batch.windows * length;
  std::vector<int32_t> rows(4 * predictions + 1);
  FillRows(batch, 0, batch.windows, rows.data());
  // The positions matter only if documents must not see each other.
  const int64_t arrays = batch.document_end < 0 ? 2 : 3;
  const absl::string_view bytes(reinterpret_cast<const char*>(rows.data()),
                                arrays * predictions * sizeof(int32_t));
  request["shape"] = {arrays, batch.windows, length};
  request["bytes"] = bytes.size();
  request["bf16"] = settings_.train.precision == Precision::kBf16;
  RETURN_IF_ERROR(client_.link.Send(request, bytes));
  return client_.link.Receive();
}

absl::StatusOr<StepResult> TransformersReplica::Step(const Batch& batch,
                                                     double lr) {
  RETURN_IF_ERROR(CheckBatch(settings_.model, batch));
  const uint64_t tokens = CountedPredictions(batch, 0, batch.windows);
  if (tokens == 0) return StepResult{.skipped = true};
  const TrainSettings& train = settings_.train;
  ASSIGN_OR_RETURN(const nlohmann::json reply,
                   Compute({{"op", "train"},
                            {"tokens", tokens},
                            {"z_loss", settings_.model.z_loss},
                            {"position", batch.position},
                            {"step",
                             {{"number", optimizer_steps() + 1},
                              {"lr", lr},
                              {"beta1", train.beta1},
                              {"beta2", train.beta2},
                              {"eps", train.eps},
                              {"weight_decay", train.weight_decay},
                              {"clip", train.clip},
                              {"coupled_head", train.coupled_head}}}},
                           batch));
  StepResult result;
  result.tokens = tokens;
  result.loss = NumberOrNan(reply.at("loss_sum")) / static_cast<double>(tokens);
  result.grad_norm = NumberOrNan(reply.at("grad_norm"));
  result.skipped = !std::isfinite(result.loss + result.grad_norm);
  result.seconds_at_peak = reply.value("seconds_at_peak", 0.0);
  reply.at("memory_bytes").get_to(result.memory_bytes);
  reply.at("memory_total_bytes").get_to(result.memory_total_bytes);
  result.expert_load = reply.value("expert_load", 0.0);
  result.collapsed_layers = reply.value("collapsed_layers", 0);
  if (!result.skipped) set_optimizer_steps(optimizer_steps() + 1);
  return result;
}

absl::StatusOr<LossSum> TransformersReplica::Evaluate(const Batch& batch) {
  RETURN_IF_ERROR(CheckBatch(settings_.model, batch));
  ASSIGN_OR_RETURN(const nlohmann::json reply,
                   Compute({{"op", "evaluate"}}, batch));
  return LossSum{NumberOrNan(reply.at("loss_sum")),
                 CountedPredictions(batch, 0, batch.windows)};
}

}  // namespace diloco
