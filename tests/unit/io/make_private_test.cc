// The modes of new files, and the closing of existing ones to other users.
#include "common/io/make_private.h"

#include <sys/stat.h>

#include <filesystem>
#include <string>

#include "common/io/file_system.h"
#include "common/io/shared_file_system.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

int PermissionsOf(const std::string& path) {
  return static_cast<int>(std::filesystem::status(path).permissions());
}

// Creates the file and its directories as under a umask of 022.
void WriteOpenFile(const std::string& path) {
  const mode_t previous = umask(022);
  CHECK(SharedFileSystem()->CreateDirs(DirName(path)).ok());
  CHECK(WriteFileAtomic(SharedFileSystem(), path, "x").ok());
  umask(previous);
}

TEST_CASE("new files are private under any umask") {
  const TempDir dir;
  const mode_t previous = umask(0);
  CHECK(FileSystem::Posix()->CreateDirs(dir.File("a/b")).ok());
  CHECK(FileSystem::Posix()->Lock(dir.File("a/b/LOCK")).ok());
  const std::string file = dir.Write("a/b/file", "x");
  umask(previous);
  CHECK(PermissionsOf(dir.File("a")) == 0700);
  CHECK(PermissionsOf(dir.File("a/b")) == 0700);
  CHECK(PermissionsOf(dir.File("a/b/LOCK")) == 0600);
  CHECK(PermissionsOf(file) == 0600);
}

TEST_CASE("only a daemon's own files are closed to others") {
  const TempDir dir;
  const std::string state = dir.File("state");
  WriteOpenFile(state + "/journal-1");
  WriteOpenFile(state + "/images/deep/file");
  WriteOpenFile(dir.File("outside/file"));
  std::filesystem::create_symlink(dir.File("outside"), state + "/journal-2");
  std::filesystem::create_symlink(dir.File("outside/file"),
                                  state + "/images/link");
  const std::filesystem::path working = std::filesystem::current_path();
  int wanted = 0700;
  SECTION("the directory is closed if it holds nothing else") {}
  SECTION("a directory with other files stays open") {
    WriteOpenFile(state + "/notes");
    wanted = 0755;
  }
  SECTION("a directory that a group may write stays open") {
    wanted = 0775;
    REQUIRE(chmod(state.c_str(), 0775) == 0);
  }
  SECTION("the working directory stays open") {
    std::filesystem::current_path(state);
    wanted = 0755;
  }
  MakePrivate(state, {"journal-*", "images"});
  std::filesystem::current_path(working);

  CHECK(PermissionsOf(state) == wanted);
  CHECK(PermissionsOf(state + "/journal-1") == 0600);
  CHECK(PermissionsOf(state + "/images") == 0700);
  CHECK(PermissionsOf(state + "/images/deep/file") == 0600);
  CHECK(PermissionsOf(dir.File("outside")) == 0755);
  CHECK(PermissionsOf(dir.File("outside/file")) == 0644);
  if (std::filesystem::exists(state + "/notes"))
    CHECK(PermissionsOf(state + "/notes") == 0644);
}

}  // namespace
}  // namespace diloco
