// dilococtl: the operator's command line. See coordinator/cli/README.md.
#include <string>
#include <vector>

#include "common/base/process.h"
#include "common/io/openssl_check.h"
#include "coordinator/cli/commands.h"

int main(int argc, char** argv) {
  diloco::PrepareProcess();
  diloco::ExitIfOpenSslIsUnusable();
  return diloco::RunDilococtl(std::vector<std::string>(argv + 1, argv + argc));
}
