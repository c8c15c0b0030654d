// Declares `diloco-worker tokenize`.
#ifndef WORKER_TOOLS_TOKENIZE_COMMAND_H_
#define WORKER_TOOLS_TOKENIZE_COMMAND_H_

namespace diloco {

// `argv[0]` is the sub-command; returns the process's exit code.
int RunTokenize(int argc, char** argv);

}  // namespace diloco

#endif  // WORKER_TOOLS_TOKENIZE_COMMAND_H_
