// The host channel: rank 0 has a link to every other rank. Links carry
// heartbeats, and one that breaks or falls silent ends every rank's process at
// once, since the training thread may be stuck in a collective. That is as safe
// as SIGKILL. Thread-safe, and never destroyed.
#ifndef WORKER_ISLAND_RANK_LINKS_H_
#define WORKER_ISLAND_RANK_LINKS_H_

#include <atomic>
#include <deque>
#include <functional>
#include <map>
#include <nlohmann/json.hpp>
#include <vector>

#include "common/base/mutex.h"
#include "worker/island/socket.h"

namespace diloco {

// An object whose "op" says what it is. CBOR on the wire, except that a
// string in "bytes" follows as a frame of its own, which is much faster.
using RankMessage = nlohmann::json;

RankMessage ErrorMessage(const absl::Status& status);
// OK unless the message came from ErrorMessage.
absl::Status StatusOfMessage(const RankMessage& message);

enum class RankActivity { kBusy, kInCollective, kIdle };

class RankLinks {
 public:
  RankLinks(int rank, absl::Duration timeout,
            std::function<int(const absl::Status&)> exit_code)
      : rank_(rank), timeout_(timeout), exit_code_(std::move(exit_code)) {}

  void Add(int peer, Socket socket);
  void Send(int peer, const RankMessage& message);
  RankMessage Receive(int peer);
  // These carry the outcome of background work. They have a queue of their own,
  // so that they never meet a reply that the training thread waits for.
  void SendOutcome(int peer, const RankMessage& message);
  RankMessage ReceiveOutcome(int peer);

  // On rank 0: all ranks, by what their last heartbeats said.
  std::map<RankActivity, std::vector<int>> Activities();

  // Rank 0 logs the island's first failure, and all ranks exit with its code.
  [[noreturn]] void Fail(absl::Status status);
  // On rank 0: all ranks exit with this code.
  [[noreturn]] void Exit(int code);

 private:
  struct Link {
    explicit Link(Socket socket) : socket(std::move(socket)) {}
    void Send(RankMessage message);
    absl::StatusOr<RankMessage> Read(absl::Duration silence) const;

    const Socket socket;
    Mutex sending;
    std::deque<RankMessage> received, outcomes;  // Guarded by mu_.
    std::atomic<RankActivity> activity = RankActivity::kBusy;  // The peer's.
  };

  Link& LinkTo(int peer);
  RankActivity OwnActivity() const;
  // Returns the failure that ended the link.
  absl::Status Listen(int peer, Link& link);
  [[noreturn]] void End(int code, absl::string_view error);

  const int rank_;
  const absl::Duration timeout_;
  const std::function<int(const absl::Status&)> exit_code_;
  std::atomic<bool> ending_ = false;
  std::atomic<bool> receiving_ = false;
  Mutex mu_;
  CondVar changed_;
  // Two processes may claim one rank, and both must hear of the refusal.
  std::multimap<int, Link> links_ ABSL_GUARDED_BY(mu_);
  int listening_ ABSL_GUARDED_BY(mu_) = 0;
};

}  // namespace diloco

#endif  // WORKER_ISLAND_RANK_LINKS_H_
