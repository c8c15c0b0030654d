#include "common/base/host_port.h"

#include <random>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// Each pair is a host in an address, and the same host by itself.
std::vector<std::pair<std::string, std::string>> SpelledHosts() {
  return {{"localhost", "localhost"},
          {"Node_1.example.", "Node_1.example."},
          {"0.0.0.0", "0.0.0.0"},
          {"127.1", "127.1"},
          {"[::]", "::"},
          {"[0:0::1]", "0:0::1"},
          {"[::ffff:1.2.3.4]", "::ffff:1.2.3.4"},
          {"[fe80::1%eth0]", "fe80::1%eth0"},
          {"[fe80::1%251]", "fe80::1%251"}};
}

TEST_CASE("an address keeps its host as it was written") {
  for (const auto& [spelled, host] : SpelledHosts()) {
    for (const int port : {0, 7600, 65535}) {
      const std::string address = absl::StrCat(spelled, ":", port);
      CAPTURE(address);
      REQUIRE(HostAndPort::Parse(address).ok());
      CHECK(HostOfAddress(address) == host);
      CHECK(PortOfAddress(address) == port);
      CHECK(ReplacePort(address, 1) == spelled + ":1");
      CHECK(ReplaceHost(absl::StrCat("[::2]:", port), host) == address);
    }
  }
}

TEST_CASE("a malformed address is refused with its reason") {
  const std::vector<std::pair<std::string, std::string>> cases = {
      {"", "port is missing"},
      {"h:", "port is missing"},
      {"[::1]", "port is missing"},
      {":1", "host is missing"},
      {"https://h:1", "remove \"https://\""},
      {"::1:80", "write an IPv6 address in brackets"},
      {"[h]:1", "no IPv6 address"},
      {"a[b]:1", "around the whole host"},
      {"ann@h:1", "only ASCII letters"},
      {"[::1%a\r\nb]:1", "only ASCII letters"},
      {"h:+1", "only digits"},
      {"h:1/path", "only digits"},
      {"h:010", "leading zeros"},
      {"h:65536", "out of bounds"},
      {"h:4294967297", "out of bounds"}};
  for (const auto& [address, reason] : cases) {
    const absl::Status status = HostAndPort::Parse(address).status();
    CAPTURE(address, status.ToString());
    CHECK(absl::IsInvalidArgument(status));
    CHECK(absl::StrContains(status.message(), reason));
    CHECK(PortOfAddress(address) == 0);
  }
}

TEST_CASE("a changed address is refused, or is written back as it was") {
  const auto hosts = SpelledHosts();
  const std::string alphabet = std::string("[]:%.09af/@ +\n\xC3") + '\0';
  std::mt19937 random(1);
  int accepted = 0;
  int refused = 0;
  for (int round = 0; round < 20'000; ++round) {
    std::string address = hosts[random() % hosts.size()].first;
    absl::StrAppend(&address, ":", random() % 70'000);
    for (size_t edits = 1 + random() % 2; edits > 0; --edits) {
      const size_t at = random() % address.size();
      const size_t removed = random() % 2;
      const size_t inserted = random() % 2;
      address.replace(at, removed, inserted,
                      alphabet[random() % alphabet.size()]);
    }
    const absl::StatusOr<HostAndPort> parsed = HostAndPort::Parse(address);
    if (!parsed.ok()) {
      ++refused;
      continue;
    }
    ++accepted;
    REQUIRE(parsed->ToString() == address);
    REQUIRE(Printable(address) == address);
    REQUIRE(parsed->port <= 65535);
  }
  CHECK(accepted > 1000);
  CHECK(refused > 1000);
}

}  // namespace
}  // namespace diloco
