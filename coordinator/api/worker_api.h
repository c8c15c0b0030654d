// Handles the unary calls of workers: it checks and decodes a request, asks the
// coordinator, and encodes the answer when it comes. The gRPC services call it
// once they have authorised the caller, and so do simulations.
#ifndef COORDINATOR_API_WORKER_API_H_
#define COORDINATOR_API_WORKER_API_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "common/base/executor.h"
#include "common/transfer/pending_call.h"
#include "coordinator/api/slot_queue.h"
#include "coordinator/runtime/coordinator.h"
#include "diloco/v1/blob.pb.h"
#include "diloco/v1/control.pb.h"
#include "diloco/v1/store.pb.h"

namespace diloco {

// BeginUpload waits for an upload slot for no longer than this.
inline constexpr absl::Duration kLongestSlotWait = absl::Seconds(5);

// Thread-safe.
class WorkerApi {
 public:
  // `text` reads the run's text, whose disk may hang by itself, and `disk` runs
  // whatever else blocks. `streams` says over how many streams an upload that
  // begins now may be spread. The pointers outlive this object.
  WorkerApi(Coordinator* coordinator, Executor* disk, Executor* text,
            Clock* clock, std::function<uint32_t()> streams);

  // Each handler returns at once. If it returns an error, its caller must
  // finish the call with that error; otherwise the call finishes by itself.
  // `request` and `response` stay valid until `call` has finished.
  struct Call {
    std::shared_ptr<PendingCall> pending;
    std::string peer;  // The caller's address, such as "ipv4:10.0.0.7:41234".
  };
  absl::Status Handle(const Call& call, const v1::JoinRequest& request,
                      v1::JoinResponse* response);
  absl::Status Handle(const Call& call, const v1::WatchRequest& request,
                      v1::RunView* response);
  absl::Status Handle(const Call& call, const v1::ProgressReport& request,
                      v1::ProgressReply* response);
  absl::Status Handle(const Call& call, const v1::ResolveRequest& request,
                      v1::ResolveResponse* response);
  absl::Status Handle(const Call& call, const v1::EvalReport& request,
                      v1::EvalReply* response);
  absl::Status Handle(const Call& call, const v1::LeaveRequest& request,
                      v1::LeaveResponse* response);
  absl::Status Handle(const Call& call, const v1::BeginUploadRequest& request,
                      v1::BeginUploadResponse* response);
  absl::Status Handle(const Call& call, const v1::FinishUploadRequest& request,
                      v1::FinishUploadResponse* response);
  absl::Status Handle(const Call& call, const v1::SendSlicesRequest& request,
                      v1::SendSlicesResponse* response);
  absl::Status Handle(const Call& call, const v1::LocateFileRequest& request,
                      v1::LocateFileResponse* response);
  absl::Status Handle(const Call& call, const v1::ReadTextRequest& request,
                      v1::ReadTextResponse* response);

  // Does the work of a FinishUpload call on this thread, and blocks on the
  // disk.
  absl::StatusOr<v1::FinishUploadResponse> FinishUpload(
      const v1::FinishUploadRequest& request);

  // Answers the BeginUpload calls whose wait for a slot is over. The owner
  // calls it regularly.
  void ExpireSlotWaits() { slots_->Expire(); }

 private:
  Coordinator* const coordinator_;
  Executor* const disk_;
  Executor* const text_;
  Clock* const clock_;
  const std::function<uint32_t()> streams_;
  const std::shared_ptr<SlotQueue> slots_;
};

}  // namespace diloco

#endif  // COORDINATOR_API_WORKER_API_H_
