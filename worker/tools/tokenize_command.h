// Declares `diloco-worker tokenize`.
#ifndef WORKER_TOOLS_TOKENIZE_COMMAND_H_
#define WORKER_TOOLS_TOKENIZE_COMMAND_H_

#include <string>

#include "common/text/tokenize.h"
#include "worker/tools/text_flags.h"
#include "worker/tools/tool.h"

namespace diloco {

struct TokenizeArguments {
  TokenizeOptions options;
  EncodeFlags encode;
  std::string in;
  std::string dtype = "auto";
};

// Returns the process's exit code.
int RunTokenize(const TokenizeArguments& a, const GivenFlags& flags);

}  // namespace diloco

#endif  // WORKER_TOOLS_TOKENIZE_COMMAND_H_
