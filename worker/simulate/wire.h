// The network between simulated workers and their coordinator. It carries
// serialised messages, which take virtual time. LineWire is a network on which
// nothing goes wrong; tests/sim has one that loses and repeats messages.
#ifndef WORKER_SIMULATE_WIRE_H_
#define WORKER_SIMULATE_WIRE_H_

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "common/base/executor.h"
#include "common/base/fiber_world.h"
#include "common/transfer/transfer_watch.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {
class WorkerApi;
}

namespace diloco::sim {

// The kinds of messages that a network tells apart.
enum class Message {
  kJoin,
  kWatch,
  kBeat,
  kResolve,
  kEval,
  kLeave,
  kBegin,
  kWrite,
  kFinish,  // It includes the reports of slices.
  kRead,    // It includes the requests for the URLs of slices.
};
inline constexpr int kMessages = 10;

// One life of the coordinator's process.
struct Server final : Executor {
  // Its fibers are a new group of `world`. Without a world, what blocks runs on
  // the caller's thread.
  explicit Server(FiberWorld* world);

  // The server handles calls from now on.
  void Serve(std::shared_ptr<Coordinator> started);
  absl::Status Run(std::function<void()> task) override;

  FiberWorld* const world;
  const FiberWorld::Group group;
  std::shared_ptr<Coordinator> coordinator;
  std::shared_ptr<WorkerApi> api;
  bool alive = true;  // Once it is false, no reply leaves any more.
};

class Wire {
 public:
  virtual ~Wire() = default;

  struct Call {
    int worker = 0;
    Message message = Message::kJoin;
    absl::Duration deadline = absl::InfiniteDuration();
    CallGroup* group = nullptr;  // If set, it may cancel the call.
    // These are the bytes of a chunk; other messages take no time on a link.
    uint64_t bytes_out = 0;
    bool chunk_back = false;
    // A stream would have had this chunk under way already.
    bool pipelined = false;
  };
  using Reply = std::function<void(absl::StatusOr<std::string>)>;
  // It is called between fibers, while the server is alive. If `damaged`, it
  // alters the chunk, as a faulty link would.
  using Handler =
      std::function<void(const std::shared_ptr<Server>&, bool damaged, Reply)>;
  // Waits for the handler's reply, or returns UNAVAILABLE, DEADLINE_EXCEEDED or
  // CANCELLED.
  virtual absl::StatusOr<std::string> Send(const Call& call,
                                           Handler handler) = 0;
};

// The answer to a call, which the caller waits for. Thread-safe.
class AwaitedAnswer {
 public:
  explicit AwaitedAnswer(Threads* threads) : changed_(threads) {}
  // Only the first answer counts.
  void Set(absl::StatusOr<std::string> what);
  absl::StatusOr<std::string> Await(const Wire::Call& call);

 private:
  Mutex mu_;
  WaitPoint changed_;
  bool answered_ ABSL_GUARDED_BY(mu_) = false;
  absl::StatusOr<std::string> value_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco::sim

#endif  // WORKER_SIMULATE_WIRE_H_
