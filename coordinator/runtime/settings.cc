#include "coordinator/runtime/settings.h"

#include <algorithm>
#include <cmath>
#include <set>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/core/evolve_round.h"

namespace diloco {
namespace {

constexpr char kNotSet[] = "not set";
// Its value is what the file holds, and only the run file says where it lies.
constexpr char kFileKey[] = "eval.shard";
// It follows the run file without --accept, until `dilococtl set` changes it.
constexpr char kHealthKey[] = "guard.health";

std::string ValueOf(const SettingValues& values, const std::string& key) {
  const auto found = values.find(key);
  return found == values.end() ? kNotSet : found->second;
}

void Say(std::string& text, const std::string& key, const std::string& file,
         const std::string& run) {
  absl::StrAppend(&text, text.empty() ? "" : "; ", key, " is ", file,
                  " in the run file, ", run, " in the state directory");
}

}  // namespace

absl::Status CheckScheduleFits(const TrainSettings& train, uint64_t from) {
  if (train.tokens > from + train.warmup_tokens) return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat(
      "a schedule that begins at ", from, " tokens and warms up for ",
      train.warmup_tokens, " does not fit into train.tokens ", train.tokens,
      ": raise that, or lower train.schedule.warmup_tokens"));
}

Settings::Settings(SettingsView file, SettingsSource source)
    : file_(std::move(file)),
      source_(std::move(source)),
      file_values_(ParseSettings(file_.text)),
      in_force_(std::make_shared<SettingsView>(file_)) {}

absl::Status Settings::SetCreated(const std::string& created) {
  created_ = ParseSettings(created);
  created_.erase(kHealthKey);
  base_.clear();
  std::set<std::string> keys;
  for (const auto& [key, value] : file_values_) keys.insert(key);
  for (const auto& [key, value] : created_) keys.insert(key);
  std::string fixed;
  for (const std::string& key : keys) {
    const std::string file = ValueOf(file_values_, key);
    const std::string run = ValueOf(created_, key);
    if (file == run) continue;
    if (source_.changeable.count(key) == 0) {
      const bool is_new = created_.count(key) == 0;
      if (is_new && file == ValueOf(source_.defaults, key)) continue;
      Say(fixed, key, file, run);
    } else if (created_.count(key) != 0) {
      base_[key] = run;
    }
  }
  if (fixed.empty()) return absl::OkStatus();
  return absl::FailedPreconditionError(fixed);
}

absl::StatusOr<SettingValues> Settings::Recover(const State& state,
                                                const std::string& seen,
                                                bool accept) {
  const SettingValues seen_values = ParseSettings(seen);
  SettingValues edits;
  std::string difference;
  for (const auto& [key, at_once] : source_.changeable) {
    const std::string file = ValueOf(file_values_, key);
    const std::string run = state.settings.accepted.count(key) != 0
                                ? state.settings.accepted.at(key)
                                : ValueOf(created_, key);
    // A key that is new in this build begins with what the run file says.
    if (file == run || run == kNotSet) continue;
    // A rule's parameter is absent from a file that chooses another rule.
    if (file == kNotSet && key != kFileKey) continue;
    if (ValueOf(seen_values, key) == file) {
      DILOCO_LOG(INFO)
          << "a setting was changed since the run file was written "
             "run="
          << state.run << " key=" << key << " in_force=\"" << run
          << "\" run_file=\"" << file << "\"";
      continue;
    }
    edits[key] = file;
    Say(difference, key, file, run);
  }
  if (!edits.empty() && !accept) {
    return absl::FailedPreconditionError(difference);
  }
  Follow(state);
  return edits;
}

absl::StatusOr<PlannedEdits> Settings::PlanEdits(
    const State& state, const SettingValues& edits) const {
  ASSIGN_OR_RETURN(
      const SettingsEvent event,
      PlanChange(
          state,
          in_force_->policy.interval_auto ? WithDerived(state, edits) : edits,
          "the edited run file", "accepted at the start",
          NewSchedule::kIfNeeded));
  const auto change = Preview(state, event, edits.contains(kRateKey));
  RETURN_IF_ERROR(
      WithContext(change.status(), "the run file's edits must be undone"));
  return PlannedEdits{event, *change};
}

absl::StatusOr<SettingsView> Settings::With(
    const SettingValues& changed) const {
  SettingValues values = changed;
  values.insert(base_.begin(), base_.end());
  // What the run file says itself needs no change; files are only there.
  std::erase_if(values, [this](const auto& entry) {
    return entry.first == kFileKey ||
           ValueOf(file_values_, entry.first) == entry.second;
  });
  if (values.empty()) return file_;
  if (source_.with == nullptr) {
    return absl::FailedPreconditionError("the settings of this run are fixed");
  }
  return source_.with(values);
}

void Settings::Follow(const State& state) {
  absl::StatusOr<SettingsView> view = With(state.settings.in_force);
  DILOCO_CHECK(view.ok()) << "settings in force: " << view.status().message();
  view->revision = state.settings.applied;
  // Workers need the length of the schedule.
  uint64_t& tokens = view->run.train.tokens;
  tokens -= std::min(tokens, state.settings.schedule_from);
  // A Python loop's own schedule may have no warm-up to begin again with.
  if (state.settings.schedule_from > 0 && view->run.model.HasOwnLoop()) {
    view->run.train.warmup_tokens = ShortWarmup(
        tokens,
        view->policy.batch_tokens *
            std::max(view->policy.expected_workers, view->policy.wait_for));
  }
  in_force_ = std::make_shared<SettingsView>(*std::move(view));
}

absl::StatusOr<SettingsView> Settings::Accepted(const State& state) const {
  return With(state.settings.accepted);
}

RunStage Settings::Stage(const State& state) const {
  // A key that is newer than the run begins with the run file's value.
  SettingValues created = created_;
  created.insert(file_values_.begin(), file_values_.end());
  return StageOf(std::move(created), state);
}

absl::StatusOr<std::optional<ScheduleChange>> Settings::Preview(
    const State& state, const SettingsEvent& event, bool rate_is_asked) const {
  RETURN_IF_ERROR(CheckSettingsEvent(state, event));
  const SettingsChanged changed = ToFact(event, state);
  if (!ChangesSchedule(changed)) return std::nullopt;
  State after = state;
  RETURN_IF_ERROR(Evolve(after, changed));
  return JudgeChange(
      Stage(state), Stage(after),
      {.rate = rate_is_asked, .restart = event.restart_schedule});
}

absl::StatusOr<SettingsEvent> Settings::Plan(const State& state,
                                             const SettingValues& values,
                                             const std::string& by,
                                             const std::string& reason,
                                             bool restart_schedule) const {
  ASSIGN_OR_RETURN(const SettingsView accepted, Accepted(state));
  if (values.contains(kFileKey) &&
      values.at(kFileKey) != ValueOf(file_values_, kFileKey) &&
      source_.with != nullptr) {
    // The source explains why only the run file can name another file.
    RETURN_IF_ERROR(source_.with(values).status());
  }
  SettingValues changed =
      restart_schedule ? UndoneByRestart(state) : SettingValues();
  changed.insert(state.settings.accepted.begin(),
                 state.settings.accepted.end());
  for (const auto& [key, value] : values) changed[key] = value;
  ASSIGN_OR_RETURN(const SettingsView wanted, With(changed));
  const SettingValues before = ParseSettings(accepted.text);
  SettingsEvent event;
  event.base_revision = state.settings.revision;
  event.train_tokens = wanted.policy.train_tokens;
  event.restart_schedule = restart_schedule;
  if (restart_schedule)
    RETURN_IF_ERROR(
        CheckScheduleFits(wanted.run.train, TokensAtBoundary(state)));
  event.settings_digest = Sha256(wanted.text);
  event.by = by;
  event.reason = reason;
  SettingValues after = ParseSettings(wanted.text);
  // An edited run file may have replaced eval.shard with eval.sets.
  if (values.contains(kFileKey)) after.emplace(kFileKey, kNotSet);
  // A restart of the schedule is recorded even if nothing else changes, and so
  // is the length that reopens a stopped run.
  const bool restates_length =
      restart_schedule || (state.finished && values.size() == 1 &&
                           values.contains("train.tokens") &&
                           state.folded_tokens < event.train_tokens);
  for (const auto& [key, value] : after) {
    const auto known = state.settings.accepted.find(key);
    const std::string old = known != state.settings.accepted.end()
                                ? known->second
                            : base_.count(key) != 0 ? base_.at(key)
                                                    : ValueOf(before, key);
    if (old == value && !(restates_length && key == "train.tokens")) continue;
    const auto changeable = source_.changeable.find(key);
    event.changes.push_back(
        {key, old, value,
         changeable != source_.changeable.end() && changeable->second});
  }
  std::string same;
  for (const auto& [key, value] : values) {
    const bool of_rule = key.starts_with("sync.") || key.starts_with("outer.");
    if (of_rule && !before.contains(key) && !after.contains(key)) {
      return absl::FailedPreconditionError(absl::StrCat(
          key,
          " belongs to a rule that this run does not use; set the rule first"));
    }
    absl::StrAppend(&same, same.empty() ? "" : ", ", key, " is ",
                    ValueOf(before, key), " already");
  }
  if (!event.changes.empty()) return event;
  return absl::AlreadyExistsError(same);
}

absl::StatusOr<SettingsEvent> Settings::PlanChange(const State& state,
                                                   SettingValues values,
                                                   const std::string& by,
                                                   const std::string& reason,
                                                   NewSchedule schedule) const {
  ASSIGN_OR_RETURN(SettingsEvent event, Plan(state, values, by, reason,
                                             schedule == NewSchedule::kAlways));
  const RunStage stage = Stage(state);
  if (schedule != NewSchedule::kIfNeeded ||
      !NeedsNewSchedule(stage, event.train_tokens))
    return event;
  SettingValues changed = values;
  changed.merge(UndoneByRestart(state));
  changed.insert(state.settings.accepted.begin(),
                 state.settings.accepted.end());
  ASSIGN_OR_RETURN(const SettingsView longer, With(changed));
  // The values that the operator has named come first.
  values.merge(FittedToExtension(
      stage, ParseSettings(longer.text),
      std::max(longer.policy.expected_workers, longer.policy.wait_for)));
  return Plan(state, values, by, reason, /*restart_schedule=*/true);
}

SettingValues Settings::WithDerived(const State& state,
                                    SettingValues values) const {
  const bool moves_interval = values.contains("sync.interval") &&
                              (in_force_->policy.interval_auto ||
                               values.at("sync.interval").starts_with("auto"));
  if (!moves_interval && !values.contains("train.tokens") &&
      !values.contains("sync.min_interval") &&
      !values.contains("train.batch_tokens"))
    return values;
  // The length that only reopens a stopped run must derive nothing anew.
  if (state.finished && values.size() == 1 && values.contains("train.tokens") &&
      values.at("train.tokens") == absl::StrCat(in_force_->policy.train_tokens))
    return values;
  for (const std::string& key : source_.derived) {
    if (absl::IsAlreadyExists(Plan(state, {{key, "auto"}}, "", "").status()))
      values.emplace(key, "auto");
  }
  return values;
}

SettingValues Settings::RatesFor(const State& state, uint32_t workers) const {
  if (source_.rates_for == nullptr || workers < 2) return {};
  const SettingValues current = Stage(state).values;
  SettingValues wanted = source_.rates_for(workers);
  SettingValues values;
  // A key that is `auto` may have followed the interval since the start.
  for (const std::string& key : source_.derived) {
    if (wanted.contains(key) &&
        absl::IsAlreadyExists(Plan(state, {{key, "auto"}}, "", "").status()))
      values.insert(wanted.extract(key));
  }
  for (uint32_t fewer = workers - 1; fewer > 0 && !wanted.empty(); --fewer) {
    for (const auto& [key, value] : source_.rates_for(fewer)) {
      if (wanted.contains(key) && ValueOf(current, key) == value)
        values.insert(wanted.extract(key));
    }
  }
  return values;
}

absl::StatusOr<SettingValues> Settings::PlanDecay(const State& state,
                                                  uint64_t tokens) const {
  ASSIGN_OR_RETURN(const SettingsView accepted, Accepted(state));
  const TrainSettings& train = accepted.run.train;
  if (train.schedule != ScheduleShape::kWsd) {
    return absl::FailedPreconditionError(
        "train.schedule.shape is not wsd: there is no decay to begin; "
        "dilococtl "
        "set train.tokens moves the end of the run");
  }
  RunStage stage = Stage(state);
  const uint64_t begin = stage.schedule.tokens;
  if (state.settings.restart_due) {
    return absl::FailedPreconditionError(
        "a new schedule begins with the next round; try again then");
  }
  if (stage.schedule.progress > 1 - train.decay_share) {
    return absl::FailedPreconditionError(absl::StrFormat(
        "the decay has begun already, at %.1f%% of the schedule (%s). "
        "dilococtl set train.tokens N --restart-schedule begins another",
        100 * (1 - train.decay_share), stage.schedule.text));
  }
  if (tokens == 0 || tokens > ~uint64_t{0} - begin) {
    return absl::InvalidArgumentError(
        absl::StrCat("the decay cannot last ", tokens, " tokens"));
  }
  const uint64_t end = begin + tokens;
  stage.values["train.tokens"] = absl::StrCat(end);
  const double share = 1 - ScheduleOf(stage.values, state).progress;
  return SettingValues{
      {"train.tokens", absl::StrCat(end)},
      // A millionth of the run more makes it a figure that can be read.
      {"train.schedule.decay_share",
       absl::StrFormat("%.6g", std::min(1.0, std::ceil(share * 1e6) / 1e6))}};
}

uint64_t Settings::TrainTokensAt(const State& state) const {
  const SettingValues& changed = state.settings.in_force;
  const std::string text = changed.count("train.tokens") != 0
                               ? changed.at("train.tokens")
                               : ValueOf(created_, "train.tokens");
  uint64_t tokens = 0;
  return absl::SimpleAtoi(text, &tokens) ? tokens : file_.policy.train_tokens;
}

}  // namespace diloco
