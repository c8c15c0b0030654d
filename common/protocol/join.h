// A worker opens a session with a JoinCall, and the coordinator answers with a
// JoinReply. Both daemons use these structs.
#ifndef COMMON_PROTOCOL_JOIN_H_
#define COMMON_PROTOCOL_JOIN_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "common/base/fencing.h"
#include "common/config/run_settings.h"
#include "common/data/data_stage.h"
#include "common/io/digest.h"

namespace diloco {

struct JoinCall {
  std::string run;
  std::string worker;
  std::string attempt;
  std::string previous_session;
  Fencing last_seen;
  std::optional<Digest> settings_digest;
  bool fresh = false;
  bool take_over = false;
  uint64_t data_tokens = 0;
  uint32_t max_token = 0;
  // The digests that the worker's dataset.json gives for its files.
  std::vector<Digest> data_files;
  std::string tensors;  // See AgentOptions::tensors.
  std::vector<OfferedSource> sources = {};
  // The worker's saved state has drawn this many sequences.
  uint64_t data_cursor = 0;
  bool takes_text = false;       // The worker has no data but the run's text.
  std::string trainer = {};      // See AgentOptions::trainer.
  std::string data_digest = {};  // See AgentOptions::data_digest.
};

struct JoinReply {
  Fencing fencing;
  std::string session;
  RunSettings settings;
  Digest settings_digest;
  absl::Duration lease;  // The silence after which a worker is lost.
  absl::Duration beat_every;
  uint64_t settings_revision = 0;
  uint64_t data_end = 0;  // The worker resumes at this token of its data.
  // If the coordinator leases the data, these number JoinCall::data_files in
  // the run, from 1. A file that the run does not know gets 0.
  std::vector<uint32_t> data_numbers = {};
  // The worker's data stages, of which the last has JoinCall::sources. The list
  // is empty if the coordinator leases the data.
  std::vector<DataStage> data_stages = {};
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_JOIN_H_
