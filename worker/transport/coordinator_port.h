// What a worker can ask of its coordinator; coordinator_client.h implements it.
// Calls block, and several threads of the agent make them.
//
// The code of an error says what the caller should do:
//
//   UNAVAILABLE, DEADLINE_EXCEEDED  Try again.
//   RESOURCE_EXHAUSTED              Back off, and try again.
//   FAILED_PRECONDITION             Watch again. After Join, give up.
//   PERMISSION_DENIED               Stop: another process has this session.
//   ALREADY_EXISTS                  Stop, and report the conflict.
//   CANCELLED                       The caller asked for it.
#ifndef WORKER_TRANSPORT_COORDINATOR_PORT_H_
#define WORKER_TRANSPORT_COORDINATOR_PORT_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "common/protocol/join.h"
#include "common/protocol/progress_report.h"
#include "common/protocol/remote_file.h"
#include "common/protocol/run_view.h"
#include "common/protocol/text_range.h"
#include "common/protocol/update_value.h"

namespace diloco {

struct UpdateOffer : UpdateValue {
  uint32_t fragment = 0;
  uint64_t round = 0;
};

struct UploadOutcome {
  enum class Kind { kAccepted, kLate, kRefused };
  Kind kind = Kind::kAccepted;
  std::string reason;
};

// Set by another thread to end a transfer early (CANCELLED).
using CancelFlag = std::atomic<bool>;

class CoordinatorPort {
 public:
  virtual ~CoordinatorPort() = default;

  // A success makes later calls carry the new session and fencing.
  virtual absl::StatusOr<JoinReply> Join(const JoinCall& call) = 0;
  virtual absl::StatusOr<RunView> Watch(uint64_t known_revision,
                                        absl::Duration max_wait) = 0;
  // The coordinator's revision.
  virtual absl::StatusOr<uint64_t> Report(const ProgressReport& report) = 0;
  virtual absl::StatusOr<std::vector<RemoteFile>> Resolve(
      uint32_t fragment, std::optional<uint64_t> have_version) = 0;
  virtual absl::Status ReportEval(uint64_t version, uint32_t slice,
                                  double loss_sum, uint64_t tokens) = 0;
  virtual absl::Status Leave(const std::string& reason) = 0;

  // The whole exchange: begin, resume, chunks, finish, polling. Reconnects and
  // goes on by itself while the coordinator is away; ends with an outcome, a
  // permanent error or CANCELLED.
  virtual absl::StatusOr<UploadOutcome> Upload(const UpdateOffer& offer,
                                               const ReadableFile& file,
                                               const CancelFlag& cancel) = 0;
  // Fetches into `file` from its durable beginning, resuming what is there,
  // verifies every block and the digest. DATA_LOSS when the digest differs
  // after a second try.
  virtual absl::Status Download(const Digest& digest, uint64_t bytes,
                                const std::string& path,
                                const CancelFlag& cancel) = 0;

  // Reads a range of any length, without retries. A named file needs no
  // session.
  virtual absl::StatusOr<std::string> ReadText(const TextRange& range,
                                               const CancelFlag& cancel) = 0;

  // Ends calls in flight and all later ones with CANCELLED.
  virtual void Shutdown() = 0;

  // Bytes on the wire in this process, both ways, framing included.
  struct Traffic {
    uint64_t sent = 0;
    uint64_t received = 0;
  };
  virtual Traffic traffic() const = 0;
};

}  // namespace diloco

#endif  // WORKER_TRANSPORT_COORDINATOR_PORT_H_
