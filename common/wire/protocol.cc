#include "common/wire/protocol.h"

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "common/base/version.h"

namespace diloco {
namespace {

constexpr absl::string_view kUserAgentProduct = "diloco-protocol/";

}  // namespace

absl::Status CheckProtocol(uint32_t theirs, absl::string_view peer,
                           absl::string_view self) {
  if (theirs == kProtocol) return absl::OkStatus();
  return absl::FailedPreconditionError(
      absl::StrCat(peer, " speaks protocol ", theirs, ", but ", self,
                   " (release ", BuildVersion(), ") speaks protocol ",
                   kProtocol, "; upgrade ", theirs < kProtocol ? peer : self));
}

void EncodeProtocol(v1::ProtocolRange* out) {
  out->set_min(kProtocol);
  out->set_max(kProtocol);
}

std::string ProtocolUserAgent() {
  return absl::StrCat(kUserAgentProduct, kProtocol);
}

uint32_t ProtocolOfUserAgent(absl::string_view user_agent) {
  uint32_t number = 0;
  const bool named =
      absl::ConsumePrefix(&user_agent, kUserAgentProduct) &&
      absl::SimpleAtoi(user_agent.substr(0, user_agent.find(' ')), &number);
  return named ? number : kUnnamedProtocol;
}

}  // namespace diloco
