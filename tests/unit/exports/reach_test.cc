// A standby compares its protocol number with the one that the leader stored.
#include "coordinator/reach.h"

#include <optional>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("a standby says whether it or the leader needs an upgrade") {
  RunConfig config;
  config.listen.control = "127.0.0.1:7600";
  config.security.tls = TlsMode::kOff;
  const auto check = [&config](const std::string& stored) {
    return CheckSameReach(Reach::FromText(stored).value(), config,
                          std::nullopt);
  };
  CHECK(check(Reach::Of(config, std::nullopt).ToText()).ok());
  const std::string unnumbered = "machine\n127.0.0.1:7600\n\n\n\n";
  const absl::Status older = check(unnumbered);
  CHECK(absl::StartsWith(older.message(), "the leader speaks protocol 2"));
  CHECK(absl::EndsWith(older.message(), "upgrade the leader"));
  const absl::Status newer =
      check(absl::StrCat(unnumbered, kProtocol + 1, "\n"));
  CHECK(absl::EndsWith(newer.message(), "upgrade the standby"));
}

}  // namespace
}  // namespace diloco
