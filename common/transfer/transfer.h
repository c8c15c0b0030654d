// What uploads and downloads have in common: their options, the caller's
// identity, unary calls, and the pause before a retry.
#ifndef COMMON_TRANSFER_TRANSFER_H_
#define COMMON_TRANSFER_TRANSFER_H_

#include <cstdint>
#include <functional>
#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "common/base/backoff.h"
#include "common/base/clock.h"
#include "common/base/fencing.h"
#include "common/base/threads.h"
#include "common/base/transfer_progress.h"
#include "common/io/file_system.h"
#include "common/transfer/line.h"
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

struct TransferOptions {
  // Behaviour.
  std::string peer;  // Messages name the coordinator by it.
  absl::Duration control_deadline = kControlDeadline;
  // A stream without progress for this long is given up and resumed.
  absl::Duration progress_limit = absl::Seconds(60);
  Backoff::Options backoff;
  bool show_progress = true;  // A terminal's status line shows long transfers.

  // Performance. The chunks of an upload start at the smaller size, and grow
  // while they take less than a quarter of a second.
  uint64_t min_chunk_bytes = 64 << 10;
  uint64_t max_chunk_bytes = kMaxChunkBytes;
  // Chunks are compressed where that saves something (chunk_codec.h).
  bool zstd = false;
  // A download leaves room for the uploads that run over `up` meanwhile.
  bool beside_upload = false;

  // Environment; not owned.
  Clock* clock = Clock::Real();
  Threads* threads = Threads::Real();
  FileSystem* fs = FileSystem::Posix();
  // Without a line, a transfer has one connection and is not paced.
  Line* up = nullptr;
  Line* down = nullptr;
  TrafficCounter* traffic = nullptr;         // It may be null.
  StoreNews* store_news = nullptr;           // It may be null.
  const TransferCancel* shutdown = nullptr;  // If set, it ends all transfers.
  // If set, it carries an upload's calls, which then do not queue behind
  // chunks.
  Transport* calls = nullptr;
  // It precedes the first chunk of an attempt.
  std::function<void()> before_send;
  std::function<void()> on_sent;  // It follows the last chunk of an upload.
  std::function<double()> draw;   // It gives jitter in [0, 1); null is random.
};

// Returns true if the peer or the link is down, so that the same call may
// succeed later.
bool IsTransient(const absl::Status& status);

// One upload or download. Its arguments outlive it. PauseAfter and ShowProgress
// are for one thread at a time; the rest is thread-safe.
class Transfer {
 public:
  // `what` names it in errors and logs, and `verb` on the status line.
  Transfer(Transport* transport, const TransferOptions& options,
           std::string what, const char* verb, uint64_t bytes,
           const TransferCancel& cancel);

  Transport& transport() const { return *transport_; }
  const TransferOptions& options() const { return options_; }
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

  // All pauses return CANCELLED as soon as the transfer is cancelled.
  absl::Status Pause(absl::Duration time, TransferWatch* watch = nullptr) const;
  // Pauses until `line` has room for `bytes` more.
  absl::Status Pace(Line& line, uint64_t bytes,
                    TransferWatch* watch = nullptr) const;
  // Logs `failure` and backs off, for longer each time until ResetBackoff.
  absl::Status PauseAfter(const absl::Status& failure);
  void ResetBackoff() { backoff_.Reset(); }
  // Returns a number in [0, 1) for the jitter of a pause.
  double Draw() const;

 private:
  Transport* const transport_;
  const TransferOptions& options_;
  const std::string what_;
  const Cancellation cancel_;
  Backoff backoff_;
  TransferProgress progress_;
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_TRANSFER_H_
