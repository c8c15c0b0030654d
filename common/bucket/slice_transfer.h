// Moves a whole part file to or from a store, several slices at a time. The
// coordinator signs the URLs in batches; the caller fetches them.
#ifndef COMMON_BUCKET_SLICE_TRANSFER_H_
#define COMMON_BUCKET_SLICE_TRANSFER_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "absl/types/span.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"
#include "common/bucket/slices.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"

namespace diloco {

// The most URLs in one reply of the coordinator.
inline constexpr size_t kUrlBatch = 64;
// A reader that sends no heartbeats asks this often for the URL of kNoSlice,
// which keeps its files in the store.
inline constexpr absl::Duration kRenewDownload = absl::Minutes(1);
inline constexpr uint32_t kNoSlice = UINT32_MAX;

struct SliceRoute {
  UrlClient* client = nullptr;
  Threads* threads = Threads::Real();
  Flow flow = nullptr;
};

// What a sender tells the coordinator of an update.
struct SliceReport {
  std::vector<Digest> digests;  // Empty when it only asks for the verdict.
  std::vector<uint32_t> sent;   // The slices that it has written lately.
};

struct WantedSlice {
  uint32_t index = 0;
  std::string url;
};

// One thread at a time.
class SliceSender {
 public:
  // `file` outlives this.
  SliceSender(const ReadableFile& file, const Digest& digest)
      : file_(file), digest_(digest) {}

  // Reads the file and fills in the digests, unless it has done so. DATA_LOSS
  // if the file does not have its digest.
  absl::Status Prepare();
  // The report then lists those that have arrived, also after an error.
  // INTERNAL:
  // the file cannot be read.
  absl::Status Send(const SliceRoute& route,
                    absl::Span<const WantedSlice> wanted);

  const SliceReport& report() const { return report_; }
  // The coordinator has answered the report. Repeating it would claim that a
  // later attempt of its slices has been sent.
  void Reported() { report_.sent.clear(); }

 private:
  const ReadableFile& file_;
  const Digest digest_;
  PartPrefix prefix_;
  SliceReport report_;
};

// The coordinator's description of a file, with the URLs of some slices.
struct LocatedFile {
  PartHeader header;
  std::vector<Digest> digests;    // Empty if the file is not in the store.
  std::vector<std::string> urls;  // From the slice that was asked for on.
};
using LocateSlices = std::function<absl::StatusOr<LocatedFile>(uint32_t first)>;

// Writes the file with that digest to `path`, verified but not synced. After an
// error, another call keeps the slices that are complete. One thread at a time.
class SliceReceiver {
 public:
  SliceReceiver(FileSystem* fs, std::string path, const Digest& digest)
      : fs_(fs), path_(std::move(path)), digest_(digest) {}

  // Returns false if the file is not in the store. DATA_LOSS: an object is
  // missing or altered. INTERNAL, RESOURCE_EXHAUSTED: the local disk failed.
  absl::StatusOr<bool> Receive(const SliceRoute& route,
                               const LocateSlices& locate);

 private:
  absl::Status Open(const LocatedFile& located);
  absl::Status Fetch(const SliceRoute& route, size_t index,
                     const std::string& url);
  // Notes the frames of a verified slice, which are in the file.
  absl::Status Note(size_t index, absl::string_view slice);

  FileSystem* const fs_;
  const std::string path_;
  const Digest digest_;
  std::vector<Digest> digests_;
  PartPrefix prefix_;
  Mutex mu_;  // Serialises the writes of one batch.
  std::unique_ptr<WritableFile> file_;
  std::vector<char> complete_;  // By slice.
};

}  // namespace diloco

#endif  // COMMON_BUCKET_SLICE_TRANSFER_H_
