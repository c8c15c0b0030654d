// Implements `diloco-worker download`, which fetches a model from the hub and
// prints its directory. worker/main.cc calls it.
#ifndef WORKER_TOOLS_DOWNLOAD_H_
#define WORKER_TOOLS_DOWNLOAD_H_

#include <string>

namespace diloco {

struct DownloadArguments {
  std::string model;
  std::string tokenizer;
};

// Returns the process's exit code.
int RunDownload(const DownloadArguments& arguments);

}  // namespace diloco

#endif  // WORKER_TOOLS_DOWNLOAD_H_
