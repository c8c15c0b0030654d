// Changes the settings of a run in progress. All of these functions run on the
// sequencer's thread.
#ifndef COORDINATOR_RUNTIME_SETTINGS_CHANGES_H_
#define COORDINATOR_RUNTIME_SETTINGS_CHANGES_H_

#include "coordinator/runtime/coordinator.h"
#include "coordinator/runtime/sequencer.h"
#include "coordinator/runtime/settings.h"

namespace diloco {

// Submits an operator's change from a closure of Sequencer::Post.
// Coordinator::ChangeSettings has the contract.
void SubmitSettingsChange(const Settings& settings, Sequencer& sequencer,
                          const SettingsChange& change,
                          const Done<SettingsOutcome>& done);

absl::StatusOr<SettingsReport> ReportSettings(const Settings& settings,
                                              const State& state,
                                              const Fencing& fencing);

// Under `sync.up: auto`, chooses the codec once the uploads have been measured.
void PickUplink(const Settings& settings, Sequencer& sequencer);
// Under `sync.interval: auto`, fits the interval to the sites. The derived
// outer settings follow it.
void PickInterval(const Settings& settings, Sequencer& sequencer);
// Fits the open settings to the sites that have joined: to their number, and to
// a site that brings its own text.
void FitToSites(const Settings& settings, Sequencer& sequencer);

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SETTINGS_CHANGES_H_
