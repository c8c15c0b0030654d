// Describes one round in the tables of `watch --rounds` and `simulate`.
#ifndef COORDINATOR_HISTORY_ROUND_ROW_H_
#define COORDINATOR_HISTORY_ROUND_ROW_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "common/io/digest.h"
#include "nlohmann/json.hpp"

namespace diloco {

struct RoundRow {
  uint32_t fragment = 0;
  uint64_t round = 0;
  uint64_t version = 0;  // The global model's version; 0 for a void round.
  std::string void_reason;
  size_t updates = 0;
  size_t missing = 0;
  double train_loss = 0;  // Nats per token, mean of the round's windows.
  std::optional<double> eval_loss;  // The validation loss of `version`.
  double bits_per_byte = 0;         // 0: unknown.
  uint64_t folded_tokens = 0;       // The run's total tokens so far.
  uint64_t train_tokens = 0;        // Where the run ends.
  // Between the fragment's version before and this one; of the round alone
  // where the version before is not known. 0: unknown, also when the
  // coordinator was started in between.
  double seconds = 0;
  uint64_t tokens = 0;
  // Traffic and beats are not in the journal: they are known of rounds since
  // the coordinator's start, and of those that were counted from their opening.
  bool measured = false;
  uint64_t bytes_up = 0;
  uint64_t bytes_down = 0;
  // The sums over all workers' heartbeats since the previous row; all 0 if no
  // heartbeat came.
  double train_seconds = 0;
  double transfer_seconds = 0;
  double wait_seconds = 0;
  // Only a simulation prints the version's digest, and its Unix time.
  Digest digest;
  double at = 0;
  std::vector<std::string> incomplete = {};  // See IncompleteMember::Text.
};

nlohmann::ordered_json RoundJson(const RoundRow& row);

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_ROUND_ROW_H_
