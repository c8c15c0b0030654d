// Evaluates the global model on slices of the run's validation shards.
#ifndef WORKER_RUNTIME_EVALUATION_H_
#define WORKER_RUNTIME_EVALUATION_H_

#include <map>
#include <string>
#include <vector>

#include "common/data/token_file.h"
#include "worker/runtime/session.h"

namespace diloco {

// Returns the number of whole sequences that `file` has.
uint64_t SequencesOf(const TokenFile& file, uint32_t seq_len);

// Evaluates the global model that the worker holds on the sequences of `file`
// that `eval` names. Returns CANCELLED if the worker begins to leave.
absl::StatusOr<LossSum> EvaluateSequences(AgentSession& session,
                                          const TokenFile& file,
                                          const EvalView& eval);

class SliceEvaluator {
 public:
  explicit SliceEvaluator(AgentSession& session) : s_(session) {}

  absl::Status EvaluateSlice(const RunView& view, uint64_t version,
                             uint32_t slice);
  // Runs a new worker's admission probe, in which it evaluates a slice whose
  // loss the coordinator knows. Returns FAILED_PRECONDITION if the coordinator
  // refuses the worker.
  absl::Status Probe(const RunView& view);
  // A late joiner whose probe may not have been compared trains meanwhile. It
  // repeats the probe once it holds a version that another worker has
  // evaluated.
  bool ShouldRepeatProbe(const RunView& view) const;
  absl::Status RepeatProbe(const EvalView& slice);

 private:
  // A local copy of a shard, with holes where the worker has needed nothing.
  struct SparseShard {
    std::string path;
    std::vector<bool> held;  // One for each page.
  };

  absl::StatusOr<ProbeReport> ProbeOn(const EvalView& slice);
  bool WasCompared(const ProbeReport& probe) const;
  // Downloads what the copy lacks of the bytes from `first` to `end`.
  absl::Status Fill(const EvalView& eval, SparseShard& shard, uint64_t first,
                    uint64_t end);
  // Returns the slice's shard, in which only the slice is sure to be present.
  absl::StatusOr<TokenFile> FileOf(const EvalView& eval);
  absl::StatusOr<LossSum> EvaluateWindows(const EvalView& eval);

  AgentSession& s_;
  std::map<Digest, SparseShard> shards_;
  int probe_repeats_left_ = 0;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_EVALUATION_H_
