// Reads and checks eval.sets, the named validation shards of a run file.
#ifndef COORDINATOR_CONFIG_EVAL_SETS_H_
#define COORDINATOR_CONFIG_EVAL_SETS_H_

#include <string>

#include "coordinator/config/section_checks.h"

namespace diloco {

// Returns the key's row, which fills in the names and paths of `eval->sets`.
Field EvalSetsField(RunConfig::Eval* eval, const std::string& base);

// Checks each set as eval.shard is checked, and fills in the rest of it. Call
// it after eval.shard has been read.
void CheckEvalSets(const RunFile& file);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_EVAL_SETS_H_
