// `diloco-worker run`: the daemon. Wires the agent to gRPC, LibTorch and the
// token shard.
#ifndef WORKER_RUN_COMMAND_H_
#define WORKER_RUN_COMMAND_H_

#include <string>
#include <vector>

#include "worker/daemon.h"
#include "worker/island/placement.h"
#include "worker/tools/tool.h"

namespace diloco {

struct RunArguments {
  std::string config;
  RankFlags ranks;
  std::vector<KeyFlag> keys;
  std::string field;
  std::string split;
  std::string encoding;
  bool skip_bad = false;
  std::string log_level = "info";
  std::string log_format = "text";
  bool take_over = false;
  bool check = false;
};

// Returns the process's exit code.
int RunWorker(const RunArguments& a, const GivenFlags& flags);

}  // namespace diloco

#endif  // WORKER_RUN_COMMAND_H_
