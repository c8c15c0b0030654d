// The client that workers ship, over a SimulatedTransport and in virtual time.
// It only adds hooks, through which a simulation watches the worker's calls.
#ifndef WORKER_SIMULATE_SIMULATED_PORT_H_
#define WORKER_SIMULATE_SIMULATED_PORT_H_

#include <functional>
#include <string>
#include <vector>

#include "worker/simulate/simulated_transport.h"
#include "worker/transport/coordinator_client.h"

namespace diloco::sim {

class SimulatedPort final : public CoordinatorClient {
 public:
  struct Options {
    FiberWorld* world = nullptr;  // It outlives the port.
    TransportOptions transport;
    // The port sets its clock and threads. Set `fs` and `draw`.
    TransferOptions transfer;

    // Each hook may be null.
    // It returns the newest version of a fragment that the worker may hear of.
    std::function<uint64_t(uint32_t fragment)> up_to;
    // It gets an update before it is sent, or no content if that is unreadable.
    std::function<void(const UpdateOffer&, const std::string& content)> offered;
    std::function<void(const UpdateOffer&, const UploadOutcome&)> settled;
    std::function<void(const ProgressReport&)> reported;
  };

  explicit SimulatedPort(const Options& options);

  // Returns true while the agent waits for a call other than a watch or a
  // heartbeat.
  bool busy() const { return busy_ > 0; }
  // The process ends: it sends nothing more, and no answer reaches it.
  void Kill();

  absl::StatusOr<JoinReply> Join(const JoinCall& call) override;
  absl::StatusOr<uint64_t> Report(const ProgressReport& report) override;
  absl::StatusOr<std::vector<RemoteFile>> Resolve(
      uint32_t fragment, std::optional<uint64_t> have_version) override;
  absl::StatusOr<UploadOutcome> Upload(const UpdateOffer& offer,
                                       const ReadableFile& file,
                                       const CancelFlag& cancel) override;
  absl::Status Download(const Digest& digest, uint64_t bytes,
                        const std::string& path,
                        const CancelFlag& cancel) override;

 private:
  const Options hooks_;
  bool alive_ = true;
  int busy_ = 0;
};

}  // namespace diloco::sim

#endif  // WORKER_SIMULATE_SIMULATED_PORT_H_
