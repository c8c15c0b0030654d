// What uploads and downloads have in common: their options, the caller's
// identity, unary calls, their place in the link's queue, and the pause before
// a retry.
#ifndef COMMON_TRANSFER_TRANSFER_H_
#define COMMON_TRANSFER_TRANSFER_H_

#include <bitset>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "common/base/backoff.h"
#include "common/base/clock.h"
#include "common/base/fencing.h"
#include "common/base/threads.h"
#include "common/base/transfer_progress.h"
#include "common/io/file_system.h"
#include "common/transfer/link_queue.h"
#include "common/transfer/store_news.h"
#include "common/transfer/transport.h"
#include "common/wire/limits.h"
#include "common/wire/message_codec.h"
#include "common/wire/traffic.h"

namespace diloco {

// A transfer asks for the caller's identity before every call, because a
// restart of the coordinator changes it. Thread-safe.
class CallerIdentity {
 public:
  virtual ~CallerIdentity() = default;
  virtual std::string session() const = 0;
  virtual Fencing fencing() const = 0;
  // Judges a reply's fencing, given the one that its request carried. An error
  // ends the transfer.
  virtual absl::Status Observe(const Fencing& asked,
                               const v1::Fencing& reply) = 0;

  // Sets the session and the fencing of `request`, and returns the fencing.
  template <typename Request>
  Fencing Identify(Request* request) const {
    Fencing asked = fencing();
    request->set_session(session());
    EncodeFencing(asked, request->mutable_fencing());
    return asked;
  }
};

// How soon a transfer in the queue notices that it is cancelled.
inline constexpr absl::Duration kQueueLook = absl::Milliseconds(250);

// What the uploads of a pipelined sync share.
struct UploadPipeline {
  // The connection for the uploads' calls, which would otherwise wait behind
  // chunks.
  std::unique_ptr<Transport> calls;
  // Whether the newest upload was admitted within kPromptAdmission.
  std::atomic<bool> admitted_promptly = false;
};

// What one transfer took of its link.
struct LinkUse {
  Instant start;  // The time from which its first bytes could move.
  std::bitset<kMaxConnections> lanes;
};

struct TransferOptions {
  // Behaviour.
  std::string peer;  // Messages name the coordinator by it.
  absl::Duration control_deadline = kControlDeadline;
  // A stream without progress for this long is given up and resumed.
  absl::Duration progress_limit = absl::Seconds(60);
  Backoff::Options backoff;
  bool show_progress = true;  // A terminal's status line shows long transfers.

  // Performance.
  uint64_t max_chunk_bytes = kMaxChunkBytes;
  // Chunks are compressed where that saves something (chunk_codec.h).
  bool zstd = false;
  uint64_t rank = 0;  // Lower ranks go first in the link's queue.

  // Environment; not owned.
  Clock* clock = Clock::Real();
  Threads* threads = Threads::Real();
  FileSystem* fs = FileSystem::Posix();
  // The queue of the transfer's direction. If null, the transfer has its own.
  LinkQueue* queue = nullptr;
  UploadPipeline* pipeline = nullptr;        // Only for pipelined uploads.
  TrafficCounter* traffic = nullptr;         // May be null.
  StoreNews* store_news = nullptr;           // May be null.
  const TransferCancel* shutdown = nullptr;  // If set, ends all transfers.
  LinkUse* use = nullptr;        // If set, the transfer fills it in.
  std::function<double()> draw;  // Jitter in [0, 1); null is random.
};

// Returns true if the peer or the link is down, so that the same call may
// succeed later.
bool IsTransient(const absl::Status& status);

// One upload or download. The constructor's arguments must outlive the object.
// The const methods are thread-safe, and the others are for one thread at a
// time.
class Transfer {
 public:
  // `what` names it in errors and logs, and `verb` on the status line.
  Transfer(Transport* transport, const TransferOptions& options,
           std::string what, const char* verb, uint64_t bytes,
           const TransferCancel& cancel);
  ~Transfer() { SetWaiting(false); }

  Transport& transport() const { return *transport_; }
  const TransferOptions& options() const { return options_; }
  uint64_t bytes() const { return bytes_; }
  bool cancelled() const { return cancel_.requested(); }
  // Returns the error with which a cancelled transfer ends.
  absl::Status Cancelled() const;
  absl::Status Named(const absl::Status& status) const;

  absl::Status Connect() const;
  // Makes one attempt at a call, after Connect, and counts its bytes.
  absl::Status Call(Method method, const google::protobuf::Message& request,
                    google::protobuf::Message* response) const;
  // Returns a watch for the streams of one attempt. If `impatient`, a doubt
  // about the connections shortens its limit.
  TransferWatch WatchStreams(bool impatient) const;
  void Count(uint64_t sent, uint64_t received) const;
  void ShowProgress(uint64_t bytes);

  LinkQueue& queue() const { return *queue_; }
  // While a transfer waits in the queue, those behind it move nothing.
  void SetWaiting(bool waiting) const { queue_->SetWaiting(place_, waiting); }
  // If its parts shared the link, all of a pipelined update would arrive last,
  // and no outer step could start. So a part first waits until it is near
  // enough to the queue's front to ask the coordinator, and once admitted,
  // until it is first. For other uploads, both return at once.
  absl::Status AwaitTurnToAsk();
  absl::Status AwaitTurnToSend();
  std::optional<LinkQueue::Grant> TryGrant(uint64_t bytes,
                                           absl::Duration* wait);

  // All pauses return CANCELLED as soon as the transfer is cancelled.
  absl::Status Pause(absl::Duration time) const;
  // Logs `failure` and backs off, for longer each time until ResetBackoff.
  absl::Status PauseAfter(const absl::Status& failure);
  void ResetBackoff() { backoff_.Reset(); }
  // Returns a number in [0, 1) for the jitter of a pause.
  double Draw() const;

 private:
  absl::Status AwaitTurn(size_t ahead) const;
  void NoteStart();

  Transport* const transport_;
  const TransferOptions& options_;
  const std::string what_;
  const Cancellation cancel_;
  const uint64_t bytes_;
  std::optional<LinkQueue> own_queue_;
  LinkQueue* const queue_;
  const LinkQueue::Place place_;
  Instant asked_at_;
  bool started_ = false;
  Backoff backoff_;
  TransferProgress progress_;
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_TRANSFER_H_
