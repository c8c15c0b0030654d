#include "coordinator/runtime/settings_changes.h"

#include <algorithm>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/core/absence.h"
#include "coordinator/core/auto_codec.h"
#include "coordinator/core/auto_interval.h"
#include "coordinator/core/eligibility.h"
#include "coordinator/core/leases.h"

namespace diloco {
namespace {

void SubmitChoice(const Settings& settings, Sequencer& sequencer,
                  const std::string& key, const SettingValues& values,
                  const std::string& reason) {
  const State& state = sequencer.state();
  const absl::StatusOr<SettingsEvent> event =
      settings.Plan(state, values, key + ": auto", reason);
  if (event.ok()) {
    sequencer.Submit(*event, nullptr);
  } else if (!absl::IsAlreadyExists(event.status())) {
    // Else it was accepted before and waits for its round.
    DILOCO_LOG(ERROR) << "failed to change " << key << " run=" << state.run
                      << " error=\"" << event.status().message() << "\"";
  }
}

}  // namespace

void SubmitSettingsChange(const Settings& settings, Sequencer& sequencer,
                          const SettingsChange& change,
                          const Done<SettingsOutcome>& done) {
  const State& state = sequencer.state();
  SettingValues values = change.values;
  if (change.decay_tokens > 0) {
    absl::StatusOr<SettingValues> decay =
        settings.PlanDecay(state, change.decay_tokens);
    if (!decay.ok()) return done(decay.status());
    values = *std::move(decay);
  }
  values = settings.WithDerived(state, std::move(values));
  const absl::StatusOr<SettingsEvent> event = settings.PlanChange(
      state, values, change.by, change.reason,
      change.decay_tokens > 0 ? NewSchedule::kNever : change.schedule);
  if (!event.ok()) return done(event.status());
  const auto schedule =
      settings.Preview(state, *event, values.contains(kRateKey));
  if (!schedule.ok()) return done(schedule.status());
  SettingsOutcome outcome = {ToFact(*event, state), *schedule};
  for (const SettingsChanged::Change& one : outcome.changes) {
    uint32_t after = 0;
    if (one.key == "sync.min_updates" && absl::SimpleAtoi(one.after, &after) &&
        after < sequencer.policy().min_updates)
      outcome.warning = MinUpdatesWarning(state);
  }
  if (change.dry_run) return done(outcome);
  sequencer.SubmitFirst(*event,
                        [outcome, done](const absl::Status& status, uint64_t) {
                          if (!status.ok()) return done(status);
                          done(outcome);
                        });
}

absl::StatusOr<SettingsReport> ReportSettings(const Settings& settings,
                                              const State& state,
                                              const Fencing& fencing) {
  ASSIGN_OR_RETURN(const SettingsView accepted, settings.Accepted(state));
  SettingsReport report{fencing, state.settings.revision,
                        ParseSettings(settings.in_force()->text),
                        ParseSettings(accepted.text)};
  // The settings' text lacks this local key, which a length in steps needs.
  report.in_force["join.expected"] = report.accepted["join.expected"] =
      absl::StrCat(
          std::max(accepted.policy.expected_workers, accepted.policy.wait_for));
  return report;
}

void PickUplink(const Settings& settings, Sequencer& sequencer) {
  const State& state = sequencer.state();
  const std::optional<UplinkChoice> choice =
      ChooseUplink(sequencer.policy(), state, sequencer.soft());
  if (!choice.has_value()) return;
  SubmitChoice(settings, sequencer, "sync.up",
               {{"sync.up", CodecName(choice->codec)}}, choice->reason);
}

void FitToSites(const Settings& settings, Sequencer& sequencer) {
  const State& state = sequencer.state();
  const Policy& policy = sequencer.policy();
  // A replay gets these changes from the recorded run.
  if (state.finished || policy.script != nullptr) return;
  uint32_t present = 0;
  bool has_newcomer = false, brings_text = false;
  for (const auto& [name, worker] : state.workers) {
    if (worker.membership != Membership::kActive ||
        IsSuspect(policy, sequencer.soft(), name, sequencer.Now()))
      continue;
    ++present;
    if (worker.rounds_folded > 0) continue;
    has_newcomer = true;
    brings_text |= !worker.stages.empty();
  }
  if (!has_newcomer) return;
  SettingValues values = settings.RatesFor(state, present);
  // A key that has been changed once stays as the operator wants it.
  const SettingValues& changed = state.settings.accepted;
  if (brings_text && policy.private_text_equalises &&
      !changed.contains("sync.steps"))
    values["sync.steps"] = "equal";
  if (brings_text && policy.private_text_awaits &&
      !changed.contains("sync.min_updates"))
    values["sync.min_updates"] = absl::StrCat(SitesToAwait(policy));
  if (values.empty()) return;
  SubmitChoice(settings, sequencer, "defaults", values,
               policy.text && brings_text
                   ? "a site has its own text"
                   : absl::StrCat(present, " workers have joined"));
}

void PickInterval(const Settings& settings, Sequencer& sequencer) {
  const State& state = sequencer.state();
  const RoundContext round = {sequencer.policy(), state, sequencer.soft(), 0,
                              sequencer.Now()};
  // A change that waits for its round may be the operator's fixed interval.
  if (state.settings.in_force != state.settings.accepted || RoundsOver(round))
    return;
  const auto choice = ChooseInterval(round, sequencer.soft().interval);
  if (!choice.has_value()) return;
  const SettingValues values = settings.WithDerived(
      state, {{"sync.interval", AutoIntervalText(choice->steps)}});
  SubmitChoice(settings, sequencer, "sync.interval", values, choice->reason);
}

}  // namespace diloco
