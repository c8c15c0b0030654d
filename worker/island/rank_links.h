// Connects rank 0 to every other rank over the host's network. Links carry
// heartbeats, and one that breaks or falls silent ends every rank's process at
// once, since the training thread may be stuck in a collective. That is as safe
// as SIGKILL. The links are thread-safe, and are never destroyed.
#ifndef WORKER_ISLAND_RANK_LINKS_H_
#define WORKER_ISLAND_RANK_LINKS_H_

#include <atomic>
#include <deque>
#include <functional>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "common/base/mutex.h"
#include "worker/island/socket.h"

namespace diloco {

// A message is an object whose "op" says what it is. A message travels as CBOR,
// except that a string in "bytes" follows as a frame of its own, which is much
// faster.
using RankMessage = nlohmann::json;

RankMessage ErrorMessage(const absl::Status& status);
// Returns OK unless the message came from ErrorMessage.
absl::Status StatusOfMessage(const RankMessage& message);

// Each channel has its own queue, so that background work neither waits for a
// step nor meets a reply that another thread expects.
enum class RankChannel { kTraining, kCheckpoints, kUpdates, kChanges };

enum class RankActivity { kBusy, kInCollective, kIdle };

class RankLinks {
 public:
  // The links call these on any thread.
  struct Hooks {
    std::function<int(const absl::Status&)> exit_code;
    std::function<bool()> waits_in_collective = [] { return false; };
    // Receives the details if another rank cannot pin memory.
    std::function<void(const std::string&)> unpinned = nullptr;
    // On rank 0, runs last, when the other ranks have been ended.
    std::function<void()> before_exit = [] {};
    // If set, receives the island's failure in place of the log.
    std::function<void(absl::string_view)> failed = nullptr;
  };

  RankLinks(int rank, absl::Duration timeout, Hooks hooks)
      : rank_(rank), timeout_(timeout), hooks_(std::move(hooks)) {}

  void Add(int peer, Socket socket);
  // `bytes` arrives as the message's "bytes", and is sent without a copy.
  void Send(int peer, RankMessage message,
            RankChannel channel = RankChannel::kTraining,
            std::optional<absl::string_view> bytes = std::nullopt);
  RankMessage Receive(int peer, RankChannel channel = RankChannel::kTraining);

  // On rank 0, groups all ranks by what their last heartbeats said.
  std::map<RankActivity, std::vector<int>> Activities();

  // Rank 0 logs the island's first failure, and all ranks exit with its code.
  [[noreturn]] void Fail(absl::Status status);
  // Rank 0 calls this to make all ranks exit with `code`.
  [[noreturn]] void Exit(int code);

 private:
  struct Link {
    explicit Link(Socket socket) : socket(std::move(socket)) {}
    void Send(RankMessage message,
              std::optional<absl::string_view> bytes = std::nullopt);
    absl::StatusOr<RankMessage> Read(absl::Duration silence) const;

    const Socket socket;
    Mutex sending;
    // The queues are guarded by mu_.
    std::map<RankChannel, std::deque<RankMessage>> received;
    std::atomic<RankActivity> activity = RankActivity::kBusy;  // The peer's.
  };

  Link& LinkTo(int peer);
  RankActivity OwnActivity() const;
  // Returns the failure that ended the link.
  absl::Status Listen(int peer, Link& link);
  [[noreturn]] void End(int code, absl::string_view error);

  const int rank_;
  const absl::Duration timeout_;
  const Hooks hooks_;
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
