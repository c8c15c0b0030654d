#include "coordinator/cli/nearby_run.h"

#include <string>

#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

std::string AddressBeside(const TempDir& dir) {
  const std::optional<NearbyRun> run = FindNearbyRun(dir.path());
  return run.has_value() ? run->coordinator : "none";
}

TEST_CASE("the run file in a directory gives the address of its run") {
  const TempDir dir;
  dir.Write("worker.yaml", "run: a\ncoordinator: b:1\n");
  CHECK(AddressBeside(dir) == "none");
  dir.Write("a.yaml", "run: {name: a}\nlisten: {control: \"0.0.0.0:7610\"}\n");
  CHECK(AddressBeside(dir) == "127.0.0.1:7610");
  dir.Write("b.yml", "run: {name: b}\n");
  CHECK(AddressBeside(dir) == "127.0.0.1:0");
  dir.Write("run.yaml",
            "run.name: c\nlisten.control: localhost:7620\nstate.dir: own\n");
  CHECK(AddressBeside(dir) == "localhost:7620");
  CHECK(FindNearbyRun(dir.path()).value_or(NearbyRun()).credentials ==
        dir.File("own/operator"));
}

TEST_CASE("a malformed run file does not lead to the default port") {
  const TempDir dir;
  for (const char* text :
       {"run: {name: a", "run: {name: a}\nlisten: {control: nowhere}\n"}) {
    dir.Write("run.yaml", text);
    CHECK(AddressBeside(dir) == "127.0.0.1:0");
  }
}

}  // namespace
}  // namespace diloco
