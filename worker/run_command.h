// `diloco-worker run`: the daemon. Wires the agent to gRPC, LibTorch and the
// token shard.
#ifndef WORKER_RUN_COMMAND_H_
#define WORKER_RUN_COMMAND_H_

#include "worker/sync/trainer.h"

namespace diloco {

// AgentOptions::after_apply. Only test programs set it.
inline void (*after_apply_hook)(uint64_t version, Trainer&) = nullptr;

// `argv[0]` is the sub-command; returns the process's exit code.
int RunWorker(int argc, char** argv);

}  // namespace diloco

#endif  // WORKER_RUN_COMMAND_H_
