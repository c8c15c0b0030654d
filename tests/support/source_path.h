// Locates the files of the checkout that a test reads. No path is compiled into
// a test, because checkouts share their compiled objects.
#ifndef TESTS_SUPPORT_SOURCE_PATH_H_
#define TESTS_SUPPORT_SOURCE_PATH_H_

#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <stdexcept>
#include <string>

namespace diloco::testing {

// Returns the absolute path of a file or directory in the checkout whose build
// tree holds this program. Throws if the program has left its build tree.
//
// The path is appended to the file $DILOCO_TEST_INPUTS, so that tests/run can
// repeat the test when anything at or below that path changes.
inline std::string SourcePath(const std::string& name) {
  namespace fs = std::filesystem;
  const fs::path build =
      fs::read_symlink("/proc/self/exe").parent_path().parent_path();
  const fs::path pointer = build / "source-root.txt";
  std::string root;
  if (!std::getline(std::ifstream(pointer), root)) {
    throw std::runtime_error("cannot read " + pointer.string() +
                             "; run the test from its build tree");
  }
  std::string path = (build / root / name).lexically_normal();
  if (const char* inputs = std::getenv("DILOCO_TEST_INPUTS"))
    std::ofstream(inputs, std::ios::app) << path << '\n';
  return path;
}

inline std::string GoldenPath(const std::string& name) {
  return SourcePath("tests/golden/" + name);
}

}  // namespace diloco::testing

#endif  // TESTS_SUPPORT_SOURCE_PATH_H_
