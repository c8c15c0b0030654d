// Locates the reference data that tests compare with.
#ifndef TESTS_SUPPORT_FIXTURES_DIR_H_
#define TESTS_SUPPORT_FIXTURES_DIR_H_

#include <cstdlib>
#include <filesystem>
#include <string>

#include "tests/support/source_path.h"

namespace diloco::testing {

// Returns $DILOCO_FIXTURES, by default tests/fixtures/data. Throws, and so
// fails the test, if the directory is missing.
inline std::string FixturesDir() {
  namespace fs = std::filesystem;
  const char* given = std::getenv("DILOCO_FIXTURES");
  if (given != nullptr && *given != '\0') return fs::canonical(given);
  return fs::canonical(SourcePath("tests/fixtures/data"));
}

}  // namespace diloco::testing

#endif  // TESTS_SUPPORT_FIXTURES_DIR_H_
