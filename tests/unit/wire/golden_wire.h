// The files of tests/golden/wire pin the bytes of the protocol's messages.
// DILOCO_WRITE_GOLDEN=1 writes those that are missing and changes no other.
#ifndef TESTS_UNIT_WIRE_GOLDEN_WIRE_H_
#define TESTS_UNIT_WIRE_GOLDEN_WIRE_H_

#include <cstdlib>
#include <string>

#include "common/io/file_system.h"
#include "tests/support/catch.h"
#include "tests/support/source_path.h"

namespace diloco {

// Returns the content of the golden file, which is `fresh` if the file is new.
inline std::string GoldenWire(const std::string& name,
                              const std::string& fresh) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string path = testing::GoldenPath("wire/" + name + ".txt");
  if (std::getenv("DILOCO_WRITE_GOLDEN") != nullptr && !ReadFile(fs, path).ok())
    REQUIRE(WriteFileAtomic(fs, path, fresh).ok());
  const absl::StatusOr<std::string> golden = ReadFile(fs, path);
  INFO(path);
  REQUIRE(golden.ok());
  return *golden;
}

}  // namespace diloco

#endif  // TESTS_UNIT_WIRE_GOLDEN_WIRE_H_
