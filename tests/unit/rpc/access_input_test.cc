// Tests the checks on registry.json and on the hosts of a certificate.
#include <string>

#include "absl/strings/str_replace.h"
#include "common/security/certificate.h"
#include "coordinator/access/registry_file.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

TEST_CASE("a registry with a number that its field cannot hold is damaged") {
  const TempDir dir;
  const std::string path = dir.File("registry.json");
  Registry registry;
  registry.invitations["hash"].uses = 7;
  registry.identities["worker"].issued = 8;
  REQUIRE(WriteRegistry(path, registry).ok());
  REQUIRE(ReadRegistry(path).value() == registry);
  const std::string good = *ReadFile(FileSystem::Posix(), path);
  for (const auto& [from, to] :
       {std::pair(": 7", ": -1"), std::pair(": 7", ": 1e300"),
        std::pair(": 8", ": 1e300")}) {
    dir.Write("registry.json", absl::StrReplaceAll(good, {{from, to}}));
    CHECK(absl::IsDataLoss(ReadRegistry(path).status()));
  }
}

TEST_CASE("an address with more text behind a NUL is not a host") {
  CHECK(IsHost("::1"));
  CHECK_FALSE(IsHost(std::string("::1") + '\0' + ",DNS:other"));
}

}  // namespace
}  // namespace diloco
