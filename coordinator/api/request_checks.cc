#include "coordinator/api/request_checks.h"

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/model/named_tensors.h"
#include "common/protocol/lineage.h"
#include "common/wire/protocol.h"

namespace diloco {

absl::Status CheckJoin(const v1::JoinRequest& request,
                       const CoordinatorOptions& options) {
  RETURN_IF_ERROR(CheckProtocol(request.protocol().max(),
                                absl::StrCat("worker ", request.worker()),
                                "the coordinator"));
  if (!request.run().empty() && request.run() != options.run) {
    return absl::FailedPreconditionError(absl::StrCat(
        "worker ", request.worker(), " is set to run \"",
        absl::CHexEscape(request.run()), "\", this coordinator has run \"",
        options.run, "\"; change `run` in the worker's file or its address"));
  }
  RETURN_IF_ERROR(CheckWorkerTensors(options.settings.model, request.tensors(),
                                     request.trainer()));
  if (options.settings.model.named_tensors)
    RETURN_IF_ERROR(CheckFrozenTensors(options.frozen_json, request.tensors()));
  if (options.settings.model.HasOwnLoop()) return absl::OkStatus();
  const int64_t vocab = options.settings.model.vocab;
  if (static_cast<int64_t>(request.max_token()) >= vocab) {
    return absl::InvalidArgumentError(
        absl::StrCat("the shard of worker ", request.worker(), " has token id ",
                     request.max_token(), ", the model's vocabulary is ", vocab,
                     "; it was made with another tokenizer: tokenize the text "
                     "again with the run's"));
  }
  return absl::OkStatus();
}

absl::Status CheckRun(const v1::UpdateKey& key, const v1::Fencing& fencing,
                      const Coordinator& coordinator) {
  const CoordinatorOptions& options = coordinator.options();
  // The fencing tells a worker of a related run to join again.
  if (key.run() == options.run ||
      AreRelatedRuns(fencing.lineage(), coordinator.fencing().lineage))
    return absl::OkStatus();
  return absl::FailedPreconditionError(
      absl::StrCat("the update belongs to run \"", absl::CHexEscape(key.run()),
                   "\", this coordinator has run \"", options.run, "\""));
}

}  // namespace diloco
