// diloco-simulate, which `diloco-worker simulate` starts. It is a program of
// its own because it links the coordinator.
#include <cstdio>
#include <cstdlib>

#include "common/base/process.h"
#include "worker/simulate/simulate_command.h"
#include "worker/tools/tool.h"

int main(int argc, char** argv) {
  diloco::PrepareProcess();
  const int code = diloco::RunSimulate(argc, argv);
  if (code == diloco::kExitOk &&
      (std::fflush(stdout) != 0 || std::ferror(stdout) != 0)) {
    std::fputs("diloco-worker: cannot write the output\n", stderr);
    return diloco::kExitFailed;
  }
  // LibTorch's static destructors take a fifth of a second.
  std::fflush(nullptr);
  std::_Exit(code);
}
