// A worker's checkpoint: everything that lets a restart go on in mid-window,
// bit for bit. Two are kept; a damaged one is passed over for the other.
// Grammar in worker/update/README.md:
//   "DILOCKPT" u32 format=2 u32 header_bytes header(JSON) buffers digest(32)
// A buffer is raw little-endian fp32; the header lists name and elements in
// order. The digest is the block digest of all bytes before it. Islands write
// format 4, which adds shares (shares.h), and wrote format 3 before shares had
// parts.
//
//   CheckpointStore store(fs, scratch);
//   RETURN_IF_ERROR(store.Write(header, buffers));
//   ASSIGN_OR_RETURN(auto loaded, store.LoadNewest());
#ifndef WORKER_UPDATE_CHECKPOINT_H_
#define WORKER_UPDATE_CHECKPOINT_H_

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "common/protocol/update_value.h"
#include "common/tensor/values.h"
#include "worker/core/session_machine.h"
#include "worker/update/shares.h"

namespace diloco {

// An encoded update in the scratch directory that may not be delivered yet.
struct SpooledUpdate {
  std::string file;  // Name inside the scratch directory.
  uint64_t round = 0;
  UpdateValue value;
};

// What a worker's work has cost in its life, for the run's report: it outlasts
// the processes. What a crash takes is not counted, but for the update that was
// being sent.
struct WorkTotals {
  uint64_t tokens = 0;
  uint64_t skipped_steps = 0;
  double train_seconds = 0;
  double transfer_seconds = 0;
  double wait_seconds = 0;
  uint64_t bytes_sent = 0;
  uint64_t bytes_received = 0;

  friend bool operator==(const WorkTotals&, const WorkTotals&) = default;
};

struct CheckpointHeader {
  uint64_t sequence = 0;  // Of the checkpoint; set by Write.
  std::string run;
  std::string lineage;  // 16 bytes.
  Digest settings_digest;
  Digest layout_digest;
  // Without `evaluated`; an update that was taken is one that is spooled.
  LocalState local;
  uint64_t data_cursor = 0;  // Windows drawn from the shard so far.
  uint64_t inner_steps = 0;  // In this worker's life.
  uint64_t optimizer_steps = 0;
  uint32_t ramp_steps_left = 0;
  double step_seconds = 0;  // As last measured; 0: not yet.
  WorkTotals totals;
  // By fragment, as many as in `local`.
  std::vector<std::optional<SpooledUpdate>> spooled;
  ShareIndex shares;  // Set by Write.
};

using NamedBuffer = std::pair<std::string, Values>;

struct Checkpoint {
  CheckpointHeader header;
  std::vector<NamedBuffer> buffers;  // Read from the file on demand.
};

// One thread at a time.
class CheckpointStore {
 public:
  CheckpointStore(FileSystem* fs, std::string dir,
                  ShareHolders* holders = nullptr);

  // Durable when it returns: temp file, fsync, rename, fsync of the directory.
  // It first deletes all but the last good checkpoint, so the disk holds two at
  // most, apart from `foreign_`.
  absl::Status Write(CheckpointHeader header,
                     absl::Span<const NamedBuffer> buffers);
  // The newest good one, absent when there is none. A damaged file is named in
  // a warning and passed over.
  absl::StatusOr<std::optional<Checkpoint>> LoadNewest();

  // Write in two halves. This one reads the buffers. The result makes the file
  // durable or returns the error, and must be called once before the next
  // Prepare, on any thread. With `from_copy`, this half only copies the buffers
  // if there is memory for that, and the result does all the writing.
  using Commit = std::function<absl::Status()>;
  Commit Prepare(CheckpointHeader header, absl::Span<const NamedBuffer> buffers,
                 bool from_copy = false);

  // A fragment's update record is a checkpoint without buffers. It outdates
  // every checkpoint prepared before it.
  Commit PrepareRecord(uint32_t fragment, CheckpointHeader header) const;
  // After LoadNewest: the newest record that outdates checkpoint `sequence`. A
  // damaged record outdates all, and comes back as an empty header.
  absl::StatusOr<std::optional<CheckpointHeader>> LoadRecordAfter(
      uint64_t sequence, const std::string& lineage);

 private:
  absl::StatusOr<std::vector<uint64_t>> NewestFirst() const;
  absl::StatusOr<Checkpoint> Load(uint64_t sequence) const;
  // Replaces the values by copies. Returns false if it leaves them as they are.
  bool Copy(std::vector<NamedBuffer>& buffers);
  // Deletes every checkpoint and share whose sequence is not in `kept`.
  absl::Status RemoveAllBut(const std::vector<uint64_t>& kept) const;
  // Returns the checkpoint that must outlive the writing of the next, or 0.
  absl::StatusOr<uint64_t> Fallback() const;
  absl::Status FindForeignShares();
  std::string Path(uint64_t sequence) const;

  FileSystem* const fs_;
  const std::string dir_;
  ShareHolders* const holders_;
  uint64_t next_sequence_ = 1;
  uint64_t good_sequence_ = 0;  // This one was loaded or written last.
  // These checkpoints have shares here, but their rank 0 was on another node.
  // Every rank keeps them while this process lives, unless a disk is full.
  std::vector<uint64_t> foreign_;
  bool warned_of_memory_ = false;
};

}  // namespace diloco

#endif  // WORKER_UPDATE_CHECKPOINT_H_
