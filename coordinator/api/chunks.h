// The coordinator's work on the chunks of one Write or Read stream. All of it
// blocks on the disk. An object is for one thread at a time, and its
// coordinator outlives it.
#ifndef COORDINATOR_API_CHUNKS_H_
#define COORDINATOR_API_CHUNKS_H_

#include <cstdint>
#include <memory>
#include <utility>

#include "absl/status/status.h"
#include "coordinator/api/worker_api.h"
#include "coordinator/runtime/coordinator.h"
#include "diloco/v1/blob.pb.h"

namespace diloco {

class ChunkSink {
 public:
  ChunkSink(Coordinator* coordinator, WorkerApi* api)
      : coordinator_(coordinator), api_(api) {}

  // Verifies the chunk, and decompresses it in place. The first chunk names the
  // upload and opens it. DATA_LOSS means that the chunk was damaged in transit.
  absl::Status Check(v1::WriteChunk& chunk);
  // Appends a chunk that has passed Check. It skips the bytes that the upload
  // has already, which came on a stream of another attempt. ABORTED means that
  // bytes before the chunk are missing.
  absl::Status Write(const v1::WriteChunk& chunk);
  // Returns the answer to a stream that has ended, after finishing the upload
  // if the stream's last chunk asked for that.
  absl::StatusOr<v1::WriteResponse> End() const;

  // Returns the upload, or null until a chunk has opened it.
  const std::shared_ptr<Coordinator::Upload>& upload() const { return upload_; }

 private:
  Coordinator* const coordinator_;
  WorkerApi* const api_;
  std::shared_ptr<Coordinator::Upload> upload_;
  v1::FinishUploadRequest finish_;
};

class ChunkSource {
 public:
  ChunkSource(Coordinator* coordinator, v1::ReadRequest request)
      : coordinator_(coordinator), request_(std::move(request)) {}

  // Opens the file, unless it is open. NOT_FOUND means that it is no longer
  // kept, and OUT_OF_RANGE that it ends before the request's offset.
  absl::Status Open();
  // Returns how many of the requested bytes have not been read yet.
  uint64_t left() const { return end_ - next_; }
  // Reads the next `bytes`, at most left(), into `chunk`, whose buffer it
  // reuses.
  absl::Status Fill(uint64_t bytes, v1::ReadChunk* chunk);

  const v1::ReadRequest& request() const { return request_; }

 private:
  Coordinator* const coordinator_;
  const v1::ReadRequest request_;
  std::unique_ptr<ReadableFile> file_;
  Digest digest_;
  Instant pinned_at_;
  uint64_t total_ = 0;
  uint64_t next_ = 0;
  uint64_t end_ = 0;
};

}  // namespace diloco

#endif  // COORDINATOR_API_CHUNKS_H_
