#include "common/io/pattern.h"

#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

using Paths = std::vector<std::string>;

TEST_CASE("a pattern names files, in order, and no directory") {
  const TempDir dir;
  FileSystem* const fs = FileSystem::Posix();
  const std::string b = dir.Write("b.txt", "");
  const std::string a = dir.Write("a.txt", "");
  dir.Write(".hidden", "");
  REQUIRE(fs->CreateDirs(dir.File("made")).ok());
  CHECK(*FilesMatching(fs, dir.File("*")) == Paths{a, b});
  CHECK(*FilesMatching(fs, dir.File("b*")) == Paths{b});
  CHECK(FilesMatching(fs, dir.File("made*")).status().code() ==
        absl::StatusCode::kNotFound);
}

TEST_CASE("a pattern may begin and end with any kind of element") {
  for (const char* pattern :
       {"a.txt", "*t", "a*", "?.tx?", "[ab].tx[st]", "\\a.tx\\t"})
    CHECK(MatchesPattern(pattern, "a.txt"));
  for (const char* pattern : {"", "b*", "*.csv", "a.tt", "[b].txt"})
    CHECK_FALSE(MatchesPattern(pattern, "a.txt"));
}

TEST_CASE("commas separate paths, but for a name that has one") {
  const TempDir dir;
  FileSystem* const fs = FileSystem::Posix();
  const std::string plain = dir.Write("a", "");
  const std::string odd = dir.Write("War, and Peace", "");
  const std::string none = dir.File("*.txt");
  REQUIRE(fs->CreateDirs(dir.File("books")).ok());
  REQUIRE(fs->CreateDirs(dir.File("books, old")).ok());
  const std::string old = dir.Write("books, old/a.txt", "");
  CHECK(SplitPaths(fs, old) == Paths{old});
  CHECK(SplitPaths(fs, odd) == Paths{odd});
  CHECK(SplitPaths(fs, plain + "," + odd + "," + none + ",-") ==
        Paths{plain, odd, none, "-"});
}

}  // namespace
}  // namespace diloco
