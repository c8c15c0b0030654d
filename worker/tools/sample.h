// `diloco-worker sample`: text from a Hugging Face model directory. Called by
// worker/main.cc.
#ifndef WORKER_TOOLS_SAMPLE_H_
#define WORKER_TOOLS_SAMPLE_H_

#include <cstdint>
#include <string>

#include "worker/tools/tool.h"
#include "worker/train/generator.h"

namespace diloco {

struct SampleSettings {
  std::string model;
  std::string prompt;
  std::string tokenizer;
  bool special_tokens = false;
  uint64_t threads = 1;
  std::string device = "auto";
  SampleOptions options;
};

// Returns the process's exit code.
int RunSample(const SampleSettings& settings, const GivenFlags& flags);

}  // namespace diloco

#endif  // WORKER_TOOLS_SAMPLE_H_
