// Captures log lines for tests.
#ifndef TESTS_SUPPORT_LOGGED_BY_H_
#define TESTS_SUPPORT_LOGGED_BY_H_

#include <fcntl.h>
#include <unistd.h>

#include <functional>
#include <string>

#include "common/base/logging.h"
#include "common/io/file_system.h"
#include "tests/support/temp_dir.h"

namespace diloco::testing {

// Returns what the process writes to stderr while `work` runs.
inline std::string LoggedBy(const std::function<void()>& work) {
  const TempDir dir;
  const int kept = dup(STDERR_FILENO);
  const int file = open(dir.File("log").c_str(), O_WRONLY | O_CREAT, 0600);
  DILOCO_CHECK(kept >= 0 && file >= 0 && dup2(file, STDERR_FILENO) >= 0);
  work();
  DILOCO_CHECK(dup2(kept, STDERR_FILENO) >= 0);
  close(file);
  close(kept);
  return *ReadFile(FileSystem::Posix(), dir.File("log"));
}

}  // namespace diloco::testing

#endif  // TESTS_SUPPORT_LOGGED_BY_H_
