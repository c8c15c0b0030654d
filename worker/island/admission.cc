#include "worker/island/admission.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr size_t kProofBytes = 32;  // A nonce has the same size.
constexpr size_t kMaxUnproven = 256;
constexpr char kRoleOfRank[] = "rank";
constexpr char kRoleOfRankZero[] = "first";

std::string Proof(const std::string& secret, const char* role,
                  const std::string& nonces) {
  const std::string text = absl::StrCat(role, nonces);
  std::string proof(kProofBytes, '\0');
  DILOCO_CHECK(
      HMAC(EVP_sha256(), secret.data(), static_cast<int>(secret.size()),
           reinterpret_cast<const unsigned char*>(text.data()), text.size(),
           reinterpret_cast<unsigned char*>(proof.data()), nullptr) != nullptr);
  return proof;
}

bool IsSameProof(const std::string& given, const std::string& expected) {
  return given.size() == expected.size() &&
         CRYPTO_memcmp(given.data(), expected.data(), given.size()) == 0;
}

}  // namespace

std::optional<Socket> RankAdmission::Next(absl::Duration timeout) {
  absl::StatusOr<Socket> accepted =
      listener_.Accept(unproven_.empty() ? timeout : absl::Milliseconds(1));
  if (accepted.ok()) {
    unproven_.push_back({*std::move(accepted), RandomBytes(kProofBytes)});
    unproven_.back().socket.Send(unproven_.back().nonce);
  }
  // A rank that a flood pushes out connects again.
  if (unproven_.size() > kMaxUnproven) unproven_.pop_front();
  const auto ready = std::ranges::find_if(unproven_, [](const Candidate& each) {
    return each.socket.HasFrameOf(2 * kProofBytes);
  });
  if (ready == unproven_.end()) return std::nullopt;
  Candidate peer = std::move(*ready);
  unproven_.erase(ready);
  const std::string answer =
      peer.socket.Receive(timeout, 2 * kProofBytes).value_or("");
  if (answer.size() != 2 * kProofBytes) return std::nullopt;
  const std::string nonces = peer.nonce + answer.substr(0, kProofBytes);
  if (!IsSameProof(answer.substr(kProofBytes),
                   Proof(secret_, kRoleOfRank, nonces))) {
    peer.socket.Send("");
    return std::nullopt;
  }
  peer.socket.Send(Proof(secret_, kRoleOfRankZero, nonces));
  return std::move(peer.socket);
}

absl::Status ProveSecret(const Socket& socket, const std::string& secret,
                         absl::Duration timeout) {
  const absl::StatusOr<std::string> theirs =
      socket.Receive(timeout, kProofBytes);
  if (theirs.ok() ? theirs->size() != kProofBytes
                  : absl::IsInvalidArgument(theirs.status())) {
    return absl::InvalidArgumentError(
        "another program answers in place of rank 0; check MASTER_ADDR and "
        "MASTER_PORT");
  }
  RETURN_IF_ERROR(theirs.status());
  const std::string own = RandomBytes(kProofBytes);
  const std::string nonces = *theirs + own;
  socket.Send(own + Proof(secret, kRoleOfRank, nonces));
  ASSIGN_OR_RETURN(const std::string proof,
                   socket.Receive(timeout, kProofBytes));
  if (IsSameProof(proof, Proof(secret, kRoleOfRankZero, nonces)))
    return absl::OkStatus();
  return absl::InvalidArgumentError(
      "rank 0 has another secret, so it may belong to another job; give each "
      "island its own MASTER_PORT, and all of its nodes the same "
      "DILOCO_JOIN_TOKEN or DILOCO_ISLAND_SECRET");
}

}  // namespace diloco
