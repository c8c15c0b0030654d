#include "worker/runtime/inner_loop.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/protocol/progress.h"
#include "worker/core/schedule.h"

namespace diloco {
namespace {

// The coordinator plans with this timing until a whole round is measured, and
// two steps can mislead by a fifth.
constexpr size_t kFewestTimed = 3;
constexpr size_t kMostTimed = 10;
constexpr absl::Duration kLongEnough = absl::Seconds(2);
// Long steps vary little, and the run may be waiting for this worker.
constexpr absl::Duration kLongestTiming = absl::Seconds(10);
// Only a round that lasts longer than this has further lines in the log.
constexpr absl::Duration kLongestSilence = absl::Minutes(30);

absl::Status ResetOptimizer(Trainer& trainer) {
  trainer.set_optimizer_steps(0);
  return trainer.ExportState([&](absl::string_view name, const Values& values) {
    if (!IsOptimizerBuffer(name)) return absl::OkStatus();
    return trainer.ImportState(name, Values::Zeros(values.size()));
  });
}

// Returns 0 if the norm is unknown. A Python loop may log it by name.
double GradientNorm(const StepResult& result, const ProgressReport& progress) {
  const auto logged = progress.metrics.find("grad_norm");
  const double norm =
      logged == progress.metrics.end() ? result.grad_norm : logged->second;
  return result.skipped || !std::isfinite(norm) ? 0 : norm;
}

}  // namespace

absl::Status InnerSteps::OpenData() {
  ASSIGN_OR_RETURN(data_, s_.options.open_data());
  DILOCO_LOG(INFO) << "data " << data_->Describe()
                   << " worker=" << s_.options.worker;
  return absl::OkStatus();
}

absl::Status InnerSteps::FollowStages() {
  const std::vector<DataStage>& stages = s_.joined.data_stages;
  plan_.reset();
  if (stages.empty()) return absl::OkStatus();
  if (stages.back().sources.size() != data_->sources().size())
    return absl::InternalError(
        "the coordinator lists other sources than this worker has");
  data_->SetStages(stages);
  plan_.emplace(stages);
  return absl::OkStatus();
}

void InnerSteps::WarnOfRepeats() {
  if (!plan_.has_value()) return;
  for (const std::string& cause : plan_->Repeats(cursor_)) {
    if (!repeats_.insert(cause).second) continue;
    DILOCO_LOG(WARNING) << "the data repeats: " << cause
                        << " worker=" << s_.options.worker;
  }
}

void InnerSteps::WantData(uint32_t steps) {
  if (!s_.joined.settings.leased_data) return;
  s_.progress.data_wanted =
      position() + steps * BatchWindows() * s_.joined.settings.train.seq_len;
}

int64_t InnerSteps::BatchWindows() const {
  const TrainSettings& train = s_.joined.settings.train;
  return static_cast<int64_t>(train.batch_tokens) /
         static_cast<int64_t>(train.seq_len);
}

absl::Status InnerSteps::FollowText(const RunView& view) {
  if (!data_->takes_text()) return absl::OkStatus();
  ASSIGN_OR_RETURN(TextReport report, data_->FollowText(view.data));
  prepares_text_ =
      report.ready.size() + report.failed.size() < view.data.shards.size();
  if (report.ready.size() > kMostAssignedPieces)
    report.ready.erase(report.ready.begin(),
                       report.ready.end() - kMostAssignedPieces);
  if (s_.progress.text == report) return absl::OkStatus();
  s_.progress.text = std::move(report);
  s_.link->SetProgress(s_.progress);
  s_.link->BeatSoon();
  return absl::OkStatus();
}

bool InnerSteps::FollowData(const RunView& view) {
  if (!s_.joined.settings.leased_data) return false;
  data_->SetGrants(view.data.grants);
  uint64_t unsent = 0;
  for (const HeldFragment& held : s_.local.fragments) {
    unsent = std::max(unsent, (held.delivered() ? 0 : held.window.tokens) +
                                  held.ahead.tokens);
  }
  uint64_t start = view.data.revoked;
  bool other = cursor_ < start + unsent / s_.joined.settings.train.seq_len;
  // A worker that the coordinator has forgotten gets a new stream of data.
  if (!view.data.grants.empty()) {
    start = std::max(start, view.data.grants.front().first);
    other |= cursor_ < start || cursor_ > EndOf(view.data.grants.back());
  }
  if (!other) return false;
  DILOCO_LOG(WARNING)
      << "this worker's data was reassigned while it was away; discarding "
      << unsent
      << " tokens of training and downloading the global model worker="
      << s_.options.worker << " data_window=" << start;
  cursor_ = start;
  return true;
}

absl::Status InnerSteps::TrainStep(
    const RunView& view, std::function<void(const RunView&)> meanwhile) {
  const TrainSettings& train = s_.joined.settings.train;
  uint32_t leased = 0;
  double pace = 0;
  for (const LeaseView& lease : view.leases) {
    leased = std::max(leased, lease.steps);
    pace = std::max(pace, lease.progress_step);
  }
  int64_t windows = BatchWindows();
  const Instant begin = s_.options.clock->Now();
  s_.machine.StepBegun(view.leases, cursor_ * train.seq_len);
  s_.link->SetListener(std::move(meanwhile));
  absl::Cleanup stop_listening = [this] { s_.link->SetListener(nullptr); };
  ASSIGN_OR_RETURN(Batch batch, data_->Read(cursor_, windows));
  batch.document_end = s_.joined.settings.document_end;
  const double data_seconds =
      absl::ToDoubleSeconds(s_.options.clock->Now() - begin);
  s_.metrics.data_wait_seconds->Increment(data_seconds);
  const double reached = FollowProgress(
      s_.local.progress, ProgressOfNextStep(s_.local), pace, leased);
  const double progress = ShareOfSchedule(reached);
  double lr = LearningRate(train, progress);
  const uint32_t ramp = s_.joined.settings.join_ramp_steps;
  // A slow site may download the initial model and first train rounds later.
  // The others' optimisers are warm by then.
  if (s_.progress.inner_steps == 0 && ThetaVersion(s_.local) > 0)
    ramp_left_ = ramp;
  if (ramp_left_ > 0) {
    lr *= JoinRamp(ramp - ramp_left_, ramp);
    --ramp_left_;
  }
  batch.progress = progress;
  batch.position = position();
  ASSIGN_OR_RETURN(const StepResult result, s_.trainer->Step(batch, lr));
  std::move(stop_listening).Invoke();
  lr = result.own_lr.value_or(lr);
  windows = result.own_windows.value_or(windows);
  cursor_ += static_cast<uint64_t>(windows);
  ++s_.progress.inner_steps;
  // The run counts all tokens drawn, even those of a skipped step.
  const uint64_t tokens = static_cast<uint64_t>(windows) * train.seq_len;
  s_.progress.tokens += tokens;
  // A Python loop that has logged no loss reports exactly 0.
  const bool has_loss = !result.skipped && result.loss != 0;
  s_.machine.Stepped(
      {.tokens = tokens,
       .lr = result.skipped ? 0 : lr,
       .loss = has_loss ? std::make_optional(result.loss) : std::nullopt,
       .grad_norm = GradientNorm(result, s_.progress),
       .progress = reached});
  s_.metrics.inner_steps->Increment();
  s_.metrics.tokens->Increment(static_cast<double>(tokens));
  if (result.skipped) {
    s_.metrics.skipped->Increment();
    ++s_.progress.skipped_steps;
    ++skipped_in_a_row_;
    DILOCO_LOG(WARNING) << (s_.options.HasOwnLoop()
                                ? "the logged loss"
                                : "step skipped: loss or gradient")
                        << " is not finite step=" << s_.progress.inner_steps
                        << " loss=" << result.loss
                        << " grad_norm=" << result.grad_norm
                        << " in_a_row=" << skipped_in_a_row_;
    if (skipped_in_a_row_ >= train.max_skipped_steps) {
      return absl::InternalError(absl::StrCat(
          skipped_in_a_row_,
          " steps in a row had a non-finite loss or "
          "gradient, the last at step ",
          s_.progress.inner_steps, " with loss ", result.loss,
          " and gradient norm ", result.grad_norm,
          ": check the data and the learning rate; nothing was sent"));
    }
  } else {
    skipped_in_a_row_ = 0;
  }
  const double seconds = absl::ToDoubleSeconds(s_.options.clock->Now() - begin);
  s_.progress.train_seconds += seconds;
  const uint32_t at_work = s_.FragmentAtWork();
  const Window& window = s_.local.fragments[at_work].window;
  // A window's first step warms caches and is left out of the rate, unless the
  // lease has no other.
  if (window.steps_done > 1 || leased == 1) {
    window_seconds_ += seconds;
    ++window_timed_;
    // Leases follow this rate, which a few steps would make too noisy.
    if (2 * window_timed_ >= timed_before_) {
      s_.progress.step_seconds = window_seconds_ / window_timed_;
    }
  }
  s_.progress.loss = result.loss;
  s_.progress.grad_norm = result.grad_norm;
  s_.progress.lr = lr;
  s_.progress.mfu = result.seconds_at_peak / std::max(seconds, 1e-9);
  s_.progress.device_memory_bytes = result.memory_bytes;
  s_.progress.device_memory_total_bytes = result.memory_total_bytes;
  s_.metrics.loss->Set(result.loss);
  s_.metrics.grad_norm->Set(result.grad_norm);
  s_.metrics.learning_rate->Set(lr);
  s_.metrics.tokens_per_second->Set(tokens / std::max(seconds, 1e-9));
  s_.metrics.mfu->Set(s_.progress.mfu);
  s_.metrics.memory_bytes->Set(result.memory_bytes);
  s_.metrics.step_seconds->Observe(seconds);
  std::string experts;
  if (result.expert_load > 0) {
    s_.progress.metrics[kExpertLoadMetric] = result.expert_load;
    s_.progress.metrics[kCollapsedLayersMetric] = result.collapsed_layers;
    experts = absl::StrFormat(" | expert load %.2f", result.expert_load);
  }
  s_.Report("training");
  LogStep(view,
          absl::StrFormat("loss %.4f | gnorm %.3f | lr %.2e | %.1f ms | %.0f "
                          "tok/s | data %.1f%% | "
                          "schedule at %.1f%% | mfu %.1f%% | mem %.2f GB%s",
                          result.loss, result.grad_norm, lr, seconds * 1e3,
                          static_cast<double>(tokens) / std::max(seconds, 1e-9),
                          100 * data_seconds / std::max(seconds, 1e-9),
                          100 * progress, 100 * s_.progress.mfu,
                          result.memory_bytes / 1e9, experts));
  return absl::OkStatus();
}

void InnerSteps::LogStep(const RunView& view, const std::string& figures) {
  const uint32_t at_work = s_.FragmentAtWork();
  const HeldFragment& held = s_.local.fragments[at_work];
  const Window& window = held.window;
  uint32_t steps = 0;
  for (const LeaseView& lease : view.leases) {
    if (lease.fragment == at_work && lease.round == window.round)
      steps = lease.steps;
  }
  const uint32_t ahead = window.overlap > 0 ? held.ahead.steps : 0;
  const bool ends_round = ahead == 0 && window.steps_done == steps;
  const Instant now = s_.options.clock->Now();
  // A whole round has its line in Agent::Merge.
  const bool is_news = now >= next_news_ || (ends_round && at_work == 0 &&
                                             !s_.joined.settings.whole_rounds);
  if (!is_news && !ends_round && now - last_log_ < s_.options.log_every) return;
  last_log_ = now;
  const std::string line = absl::StrCat(
      "inner step ", s_.progress.inner_steps, " | round ", window.round, " (",
      ahead > 0 ? absl::StrCat("overlap ", ahead, "/", window.overlap)
                : absl::StrCat(window.steps_done, "/", steps),
      ") | ", figures);
  if (is_news) {
    DILOCO_LOG(INFO) << line;
    silence_ = std::min(3 * silence_, kLongestSilence);
  } else {
    DILOCO_LOG(DEBUG) << line;
  }
  if (ends_round) silence_ = kLongestSilence;
  if (is_news || ends_round) next_news_ = now + silence_;
}

void InnerSteps::EnsureTimed() {
  if (s_.progress.step_seconds > 0 || s_.progress.inner_steps != 1) return;
  s_.progress.step_seconds = s_.progress.train_seconds;
  s_.link->SetProgress(s_.progress);
  s_.link->BeatSoon();
}

absl::Status InnerSteps::TimeSteps() {
  // Only a new optimiser can be put back without a copy of it.
  if (s_.progress.step_seconds > 0 || s_.trainer->optimizer_steps() > 0) {
    return absl::OkStatus();
  }
  std::vector<absl::Duration> taken;
  absl::Duration total;
  for (bool first = true;
       (taken.size() < kFewestTimed && total < kLongestTiming) ||
       (taken.size() < kMostTimed && total < kLongEnough);
       first = false) {
    const Instant begin = s_.options.clock->Now();
    ASSIGN_OR_RETURN(Batch batch, data_->Sample(BatchWindows()));
    batch.document_end = s_.joined.settings.document_end;
    // The coordinator would call a worker stuck that reports no step for long.
    ++s_.progress.window_step;
    s_.progress.state = "probing";
    s_.link->SetProgress(s_.progress);
    RETURN_IF_ERROR(s_.trainer->Step(batch, /*lr=*/0).status());
    // The first step warms caches and reserves memory.
    if (first) continue;
    taken.push_back(s_.options.clock->Now() - begin);
    total += taken.back();
  }
  RETURN_IF_ERROR(ResetOptimizer(*s_.trainer));
  const auto median = taken.begin() + static_cast<ptrdiff_t>(taken.size() / 2);
  std::nth_element(taken.begin(), median, taken.end());
  s_.progress.step_seconds = absl::ToDoubleSeconds(*median);
  return absl::OkStatus();
}

}  // namespace diloco
