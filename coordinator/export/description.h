// An export in the words of the wire: the same whether the coordinator
// describes a version to dilococtl, to itself, or its state directory is read.
#ifndef COORDINATOR_EXPORT_DESCRIPTION_H_
#define COORDINATOR_EXPORT_DESCRIPTION_H_

#include <string>
#include <utility>
#include <vector>

#include "common/io/digest.h"
#include "common/model/fragments.h"
#include "coordinator/core/facts.h"
#include "coordinator/runtime/coordinator.h"
#include "coordinator/store/version_store.h"
#include "coordinator/versions/version_facts.h"
#include "diloco/v1/admin.pb.h"

namespace diloco {

// What an export needs that is the same for all versions.
struct ExportedRun {
  std::string run;
  std::string model_json;  // Hugging Face config.json.
  Fragmentation fragments;
  Digest layout_digest;
  double bytes_per_token = 0;  // Of the evaluation shard; 0: not known.
  std::vector<std::pair<std::string, FileRef>> tokenizer;  // By file name.
  TrainedAs trained;
};

// Leaves `fencing` unset.
v1::ExportDescription MakeExportDescription(const ExportedRun& run,
                                            const VersionSource& source);

absl::StatusOr<TrainedAs> TrainedAsOf(const v1::ExportDescription& description);

// `bytes_per_token` is 0 if it is not known.
void EncodeEval(uint64_t version, const Evaluation& evaluation,
                double bytes_per_token, v1::EvalStatus* out);

void EncodeLosses(const LossSummary& losses, v1::LossSummary* out);

// What the exports of a running coordinator have in common.
ExportedRun ExportedRunOf(const Coordinator& coordinator);

}  // namespace diloco

#endif  // COORDINATOR_EXPORT_DESCRIPTION_H_
