// Implements the commands that steer a running coordinator with one call:
// pause, resume, stop, drain and evict.
#include <cstdio>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "coordinator/cli/admin_reply.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/who.h"

namespace diloco {
namespace {

using Stub = v1::Admin::Stub;

FlagSpec ReasonFlag() {
  return {"reason", "TEXT", "note to record in the journal"};
}

template <bool kPaused>
absl::Status SetPaused(const Invocation& invocation) {
  v1::SetPausedRequest request;
  request.set_paused(kPaused);
  return SendChange(invocation, &Stub::SetPaused, request);
}

// Restating the length reopens a run that was stopped.
absl::Status RunResume(const Invocation& invocation) {
  AdminClient client(invocation.coordinator);
  ASSIGN_OR_RETURN(const v1::StatusResponse status, client.GetStatus());
  if (status.phase() == v1::PHASE_FINISHED &&
      status.folded_tokens() < status.train_tokens()) {
    v1::ChangeSettingsRequest request;
    request.set_by(WhoAsks());
    request.set_reason(invocation.Has("reason") ? invocation.Get("reason")
                                                : "resumed after a stop");
    v1::SettingValue* const length = request.add_values();
    length->set_key("train.tokens");
    length->set_value(absl::StrCat(status.train_tokens()));
    RETURN_IF_ERROR(client.Call(&Stub::ChangeSettings, request).status());
    std::fputs(
        "The run is open again. Its workers have exited, so start them "
        "again.\n",
        stderr);
  } else if (status.phase() != v1::PHASE_PAUSED &&
             absl::StrContains(status.phase_reason(),
                               "the run ends after round")) {
    std::fputs(
        "warning: this does not cancel the stop. To continue beyond it, run "
        "dilococtl resume again once the run has finished.\n",
        stderr);
  }
  return SetPaused<false>(invocation);
}

absl::Status RunStop(const Invocation& invocation) {
  v1::StopRunRequest request;
  if (invocation.Has("after-round")) {
    ASSIGN_OR_RETURN(const uint64_t round,
                     ParseCount("after-round", invocation.Get("after-round")));
    if (round == 0) {
      return absl::InvalidArgumentError(
          "--after-round 0: rounds begin with 1; without the flag the run "
          "ends after the open round");
    }
    request.set_after_round(round);
  }
  return SendChange(invocation, &Stub::StopRun, request);
}

v1::WorkerRequest NamedWorker(const Invocation& invocation) {
  v1::WorkerRequest request;
  request.set_worker(invocation.positional[0]);
  return request;
}

absl::Status RunDrain(const Invocation& invocation) {
  return SendChange(invocation, &Stub::DrainWorker, NamedWorker(invocation));
}

absl::Status RunEvict(const Invocation& invocation) {
  const auto method =
      invocation.Has("undo") ? &Stub::ReadmitWorker : &Stub::EvictWorker;
  return SendChange(invocation, method, NamedWorker(invocation));
}

}  // namespace

CommandSpec PauseCommand() {
  return {.name = "pause",
          .summary = "pause the run after the open round",
          .flags = {ReasonFlag()},
          .example = "  dilococtl pause --reason \"disk is being replaced\"\n",
          .run = SetPaused<true>};
}

CommandSpec ResumeCommand() {
  return {.name = "resume",
          .summary = "resume a paused or stopped run",
          .flags = {ReasonFlag()},
          .example = "  dilococtl resume\n",
          .run = RunResume};
}

CommandSpec StopCommand() {
  return {.name = "stop",
          .summary = "finish the run after the open or a given round",
          .flags = {{"after-round", "N", "last round (default: the open one)"},
                    ReasonFlag()},
          .example = "  dilococtl stop\n  dilococtl stop --after-round 40\n",
          .run = RunStop};
}

CommandSpec DrainCommand() {
  return {.name = "drain",
          .summary = "ask a worker to submit its work and leave",
          .positional = {"WORKER"},
          .flags = {ReasonFlag()},
          .example =
              "  dilococtl drain gpu-2 --reason \"moving to another rack\"\n",
          .run = RunDrain};
}

CommandSpec EvictCommand() {
  return {.name = "evict",
          .summary = "remove a worker immediately and ban its name",
          .positional = {"WORKER"},
          .flags = {{"undo", "", "lift the ban"}, ReasonFlag()},
          .example = "  dilococtl evict gpu-2 --reason \"sends bad updates\"\n",
          .run = RunEvict};
}

}  // namespace diloco
