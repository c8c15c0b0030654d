// Lets rank 0 and another rank prove to each other that they have their job's
// secret, without sending it. Rendezvous does this on each new connection:
//
//   rank 0:      nonce A
//   other rank:  nonce B, HMAC-SHA-256(secret, "rank" A B)
//   rank 0:      HMAC-SHA-256(secret, "first" A B), or nothing for a refusal
//
// Each line is one frame, and a nonce has 32 bytes.
#ifndef WORKER_ISLAND_ADMISSION_H_
#define WORKER_ISLAND_ADMISSION_H_

#include <list>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "worker/island/socket.h"

namespace diloco {

// Rank 0's side. It never waits for one connection, so a stranger delays
// nobody.
class RankAdmission {
 public:
  RankAdmission(const Socket& listener, std::string secret)
      : listener_(listener), secret_(std::move(secret)) {}

  // Returns a connection that has proved the secret, if there is one. Waits for
  // at most `timeout`.
  std::optional<Socket> Next(absl::Duration timeout);

 private:
  struct Candidate {
    Socket socket;
    std::string nonce;
  };

  const Socket& listener_;
  const std::string secret_;
  std::list<Candidate> unproven_;  // The oldest comes first.
};

// The other ranks' side. INVALID_ARGUMENT: the peer is not rank 0 of this job.
// After any other failure, a new connection may succeed.
absl::Status ProveSecret(const Socket& socket, const std::string& secret,
                         absl::Duration timeout);

}  // namespace diloco

#endif  // WORKER_ISLAND_ADMISSION_H_
