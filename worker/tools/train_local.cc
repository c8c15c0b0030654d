// Implements train_local.h.
#include "worker/tools/train_local.h"

#include <cmath>
#include <nlohmann/json.hpp>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "common/base/clock.h"
#include "common/base/resources.h"
#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/io/file_system.h"
#include "common/io/pattern.h"
#include "common/io/shared_file_system.h"
#include "common/model/hf_directory.h"
#include "common/model/shapes.h"
#include "common/model/tokenizer_files.h"
#include "common/text/split_layout.h"

namespace diloco {
namespace {

constexpr double kMaxReal = 1e6;

absl::StatusOr<ScheduleShape> ParseShape(const std::string& name) {
  if (name == "wsd") return ScheduleShape::kWsd;
  if (name == "cosine") return ScheduleShape::kCosine;
  if (name == "linear") return ScheduleShape::kLinear;
  if (name == "constant") return ScheduleShape::kConstant;
  return absl::InvalidArgumentError(
      absl::StrCat("--schedule: \"", name,
                   "\" is not one of wsd, cosine, linear, constant"));
}

// Whether a flag with two values has the second.
absl::StatusOr<bool> IsSecond(const char* flag, const std::string& value,
                              const char* first, const char* second) {
  if (value == first || value == second) return value == second;
  return absl::InvalidArgumentError(absl::StrCat(
      "--", flag, ": \"", value, "\" is not one of ", first, ", ", second));
}

absl::Status Resolve(TrainLocalArguments& a) {
  ModelConfig& model = a.run.model;
  if (const ModelShape* shape = FindShape(a.model)) {
    model.layers = shape->layers, model.hidden = shape->hidden;
    model.heads = shape->heads, model.ffn = shape->ffn;
  } else {
    return absl::InvalidArgumentError(
        absl::StrCat("--model: \"", a.model, "\" is not one of tiny, small"));
  }
  const auto change = [](uint64_t flag, int64_t& value) {
    if (flag > 0) value = static_cast<int64_t>(flag);
  };
  change(a.layers, model.layers);
  change(a.hidden, model.hidden);
  change(a.heads, model.heads);
  model.kv_heads = model.heads;
  change(a.kv_heads, model.kv_heads);
  change(a.ffn, model.ffn);
  model.vocab = static_cast<int64_t>(a.vocab);
  model.tied = a.tied;
  model.qk_norm = a.qk_norm;
  model.attention_bias = a.attention_bias;
  model.z_loss = a.z_loss;
  if (!a.tokenizer.empty() && a.run.out.empty()) {
    return absl::InvalidArgumentError(
        "--tokenizer is copied into --out, which is not given");
  }
  const TrainSettings& train = a.run.train;
  for (const auto& [flag, value] :
       {std::pair("lr", train.lr), std::pair("min-lr", train.min_lr),
        std::pair("weight-decay", train.weight_decay),
        std::pair("clip", train.clip), std::pair("z-loss", a.z_loss),
        std::pair("decay-share", train.decay_share)}) {
    // Also false for NaN.
    if (value >= 0 && value <= kMaxReal) continue;
    return absl::InvalidArgumentError(
        absl::StrCat("--", flag, " is ", value, ", expected 0 to ", kMaxReal));
  }
  a.run.train.seq_len = static_cast<uint32_t>(a.seq_len);
  a.run.train.optimizer = FindInnerOptimizer(a.optimizer);
  if (a.run.train.optimizer == nullptr) {
    return absl::InvalidArgumentError(absl::StrCat(
        "--optimizer: \"", a.optimizer, "\" is not one of ", OptimizerNames()));
  }
  ASSIGN_OR_RETURN(a.run.train.schedule, ParseShape(a.schedule));
  ASSIGN_OR_RETURN(a.run.format, ParseTokenFormat(a.dtype));
  ASSIGN_OR_RETURN(const bool bf16,
                   IsSecond("precision", a.precision, "fp32", "bf16"));
  if (bf16) a.run.train.precision = Precision::kBf16;
  ASSIGN_OR_RETURN(a.run.recompute,
                   IsSecond("recompute", a.recompute, "none", "full"));
  ASSIGN_OR_RETURN(
      a.run.data,
      SelectListedPaths(SplitPaths(FileSystem::Posix(), a.data), a.split));
  ASSIGN_OR_RETURN(a.run.init_dir,
                   LocateModel(FileSystem::Posix(), a.run.init_dir));
  ASSIGN_OR_RETURN(a.tokenizer,
                   LocateTokenizer(FileSystem::Posix(), a.tokenizer));
  std::vector<std::string> named;
  if (!a.tokenizer.empty()) {
    named = HfTokenizerFiles(FileSystem::Posix(), a.tokenizer);
    if (named.empty()) named.push_back(a.tokenizer);
  }
  a.run.tokenizer_files =
      CompleteTokenizerFiles(FileSystem::Posix(), named, a.run.init_dir);
  a.run.threads = static_cast<int>(a.threads);
  a.run.micro_batch = static_cast<int64_t>(a.micro_batch);
  return absl::OkStatus();
}

void WarnOfUnusedFlags(const TrainLocalArguments& a, const GivenFlags& flags) {
  if (!a.run.init_dir.empty()) {
    flags.WarnIfSet({"model", "layers", "hidden", "heads", "kv-heads", "ffn",
                     "vocab", "tied", "qk-norm", "attention-bias"},
                    "with --init-from, whose config.json gives the shape");
  }
  if (a.run.eval.empty()) {
    flags.WarnIfSet({"eval-every", "eval-tokens"}, "without --eval");
  }
  if (a.schedule != "wsd") {
    flags.WarnIfSet({"decay-share"}, "unless --schedule is wsd");
  }
  if (a.schedule == "constant") {
    flags.WarnIfSet({"min-lr"}, "with --schedule constant");
  }
}

void PrintStep(const TrainLocalArguments& a, const LocalStep& step) {
  const bool due = a.log_every > 0 &&
                   (step.step % a.log_every == 0 || step.step == a.run.steps);
  if (!due && !step.eval.has_value() && !step.skipped) return;
  const double tokens = static_cast<double>(a.run.batch * a.seq_len);
  absl::FPrintF(stderr,
                "step %d/%d | loss %.4f | gnorm %.2f | lr %.2e | %.1f ms | "
                "%.0f tok/s",
                step.step, a.run.steps, step.loss, step.grad_norm, step.lr,
                step.seconds * 1e3, tokens / step.seconds);
  if (step.skipped) absl::FPrintF(stderr, " | skipped: not finite");
  if (step.eval.has_value()) {
    absl::FPrintF(stderr, " | val %.4f", step.eval->loss);
    if (step.eval->bits_per_byte.has_value()) {
      absl::FPrintF(stderr, " | bpb %.4f", *step.eval->bits_per_byte);
    }
  }
  absl::FPrintF(stderr, " | mfu %.1f%% | mem %.2f GB\n", 100 * step.mfu,
                step.memory_bytes / 1e9);
}

std::string ReportJson(const LocalReport& report) {
  nlohmann::ordered_json json;
  json["steps"] = report.steps;
  json["skipped_steps"] = report.skipped;
  json["tokens"] = report.tokens;
  json["parameters"] = report.parameters;
  json["train_loss"] = report.train_loss;
  if (report.eval.has_value()) {
    json["eval_loss"] = report.eval->loss;
    json["eval_tokens"] = report.eval->tokens;
    json["perplexity"] = std::exp(report.eval->loss);
    if (report.eval->bits_per_byte.has_value()) {
      json["bits_per_byte"] = *report.eval->bits_per_byte;
    }
  }
  json["tokens_per_second"] = report.tokens_per_second;
  json["median_step_seconds"] = report.median_step_seconds;
  json["train_seconds"] = report.train_seconds;
  json["mfu"] = report.mfu;
  json["device_memory_bytes"] = report.memory_bytes;
  return json.dump();
}

int TrainAndReport(const TrainLocalArguments& a) {
  const absl::StatusOr<LocalReport> report =
      RunLocal(SharedFileSystem(), Clock::Real(), a.run,
               [&](const LocalStep& step) { PrintStep(a, step); });
  if (!report.ok()) {
    absl::FPrintF(stderr, "train-local: %s\n", report.status().message());
    return ExitCodeOfTool(report.status());
  }
  if (a.json) absl::PrintF("%s\n", ReportJson(*report));
  return kExitOk;
}

}  // namespace

std::string OptimizerNames() {
  return absl::StrJoin(kInnerOptimizers, ", ",
                       [](std::string* out, const InnerOptimizer& optimizer) {
                         out->append(optimizer.name);
                       });
}

int RunTrainLocal(TrainLocalArguments a, const GivenFlags& flags) {
  a.run.train.precision_is_default = !flags.WasSet("precision");
  WarnOfUnusedFlags(a, flags);
  if (const absl::Status status = Resolve(a); !status.ok()) {
    absl::FPrintF(stderr, "train-local: %s\n", status.message());
    return absl::IsDeadlineExceeded(status) ? kExitTemporary : kExitUsage;
  }
  const absl::StatusOr<Island*> island = a.island.Launch(
      {a.run.threads == AutoThreads() ? 0 : a.run.threads, a.run.micro_batch,
       a.run.device, a.run.recompute},
      {{"command", "train-local"},
       {"--batch", absl::StrCat(a.run.batch)},
       {"--lr", absl::StrCat(a.run.train.lr)},
       {"--precision", a.precision},
       {"--seed", absl::StrCat(a.run.seed)},
       {"--seq-len", absl::StrCat(a.seq_len)},
       {"--steps", absl::StrCat(a.run.steps)},
       {"the model's shape",
        absl::StrCat(a.run.model.layers, " layers of ", a.run.model.hidden)}});
  if (!island.ok()) {
    absl::FPrintF(stderr, "train-local: %s\n", island.status().message());
    return ExitCodeOfTool(island.status());
  }
  a.run.island = *island;
  const int code = TrainAndReport(a);
  if (*island != nullptr) (*island)->Exit(code);
  return code;
}

}  // namespace diloco
