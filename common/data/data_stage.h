// Describes the data of a worker that chooses its own (`data.assignment:
// local`). The worker offers its sources when it joins. The coordinator
// journals each change as a stage, so that every source's position survives a
// lost disk and a fork.
#ifndef COMMON_DATA_DATA_STAGE_H_
#define COMMON_DATA_DATA_STAGE_H_

#include <cstdint>
#include <string>
#include <vector>

namespace diloco {

// A source is a worker's `shard`, or one entry of its `mixture`.
struct OfferedSource {
  std::string name;
  double weight = 1;
  // Each file has a fingerprint of its first tokens, and a number of tokens.
  std::vector<uint64_t> files = {};
  std::vector<uint64_t> tokens = {};
};

struct StageSource {
  std::string name;
  double weight = 1;
  // Sources with equal ids have the same sequences, wherever their files lie.
  uint64_t id = 0;
  uint64_t sequences = 0;
  // The lowest fingerprints of the source's files, in order, which suffice to
  // show whether two sources share much of their text.
  std::vector<uint64_t> files = {};

  friend bool operator==(const StageSource&, const StageSource&) = default;
};

struct DataStage {
  uint64_t begin = 0;  // Sequences drawn before this stage.
  uint32_t seq_len = 0;
  uint64_t seed = 0;  // The result of WorkerSeed.
  std::vector<StageSource> sources = {};
  // The sources follow an ExactOrder, and otherwise a MixedOrder.
  bool exact = false;

  friend bool operator==(const DataStage&, const DataStage&) = default;
};

// Returns the seed of a worker's order. The seed depends on the name, so that
// workers with the same file do not make the same steps.
uint64_t WorkerSeed(uint64_t run_seed, const std::string& worker);

// Returns a stage that begins at 0. The result may be invalid, because the
// offer comes from a worker.
DataStage MakeStage(const std::vector<OfferedSource>& offered, uint32_t seq_len,
                    uint64_t seed);
// Returns whether a DrawPlan can draw from `stage`.
bool IsValidStage(const DataStage& stage);
std::vector<double> WeightsOf(const DataStage& stage);
// Returns whether both have the same sources with the same weights.
bool SameMixture(const DataStage& a, const DataStage& b);

}  // namespace diloco

#endif  // COMMON_DATA_DATA_STAGE_H_
