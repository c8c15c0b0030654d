// Implements `diloco-worker download`, which fetches a model from the hub and
// prints its directory. worker/main.cc calls it.
#ifndef WORKER_TOOLS_DOWNLOAD_H_
#define WORKER_TOOLS_DOWNLOAD_H_

namespace diloco {

// `argv[0]` is the sub-command. Returns the process's exit code.
int RunDownload(int argc, char** argv);

}  // namespace diloco

#endif  // WORKER_TOOLS_DOWNLOAD_H_
