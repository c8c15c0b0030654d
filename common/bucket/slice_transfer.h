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

// The coordinator puts at most this many URLs in one reply.
inline constexpr size_t kUrlBatch = 64;
// A reader that sends no heartbeats requests the URL of kNoSlice at this
// interval. The request keeps the files that it is reading from being deleted.
inline constexpr absl::Duration kRenewDownload = absl::Minutes(1);
inline constexpr uint32_t kNoSlice = UINT32_MAX;

struct SliceRoute {
  UrlClient* client = nullptr;
  Threads* threads = Threads::Real();
  Flow flow = nullptr;
};

// Tells the coordinator how far the upload of an update has come.
struct SliceReport {
  // One digest for each slice; empty when the sender only asks whether the
  // update was accepted.
  std::vector<Digest> digests;
  // The indices of the slices written since the last report.
  std::vector<uint32_t> sent;
};

struct WantedSlice {
  uint32_t index = 0;
  std::string url;
};

// Uploads the slices of one update. This class is not thread-safe.
class SliceSender {
 public:
  // `file` must outlive the sender.
  SliceSender(const ReadableFile& file, const Digest& digest)
      : file_(file), digest_(digest) {}

  // Reads the file and puts its slices' digests in the report. After a success,
  // further calls do nothing. Returns DATA_LOSS if the file does not match
  // `digest`.
  absl::Status Prepare();
  // Uploads the `wanted` slices and adds those that arrived to the report, even
  // if others fail. Returns INTERNAL if the file cannot be read.
  absl::Status Send(const SliceRoute& route,
                    absl::Span<const WantedSlice> wanted);

  const SliceReport& report() const { return report_; }
  // Clears the list of sent slices. Call it once the coordinator has answered
  // the report: if the coordinator asks for a slice again, a repeated list
  // would claim that the new attempt has been sent too.
  void Reported() { report_.sent.clear(); }

 private:
  const ReadableFile& file_;
  const Digest digest_;
  PartPrefix prefix_;
  SliceReport report_;
};

// Holds the coordinator's description of a file, and the URLs of some of its
// slices.
struct LocatedFile {
  PartHeader header;
  std::vector<Digest> digests;    // Empty if the file is not in the store.
  std::vector<std::string> urls;  // The URLs from the requested slice on.
};
using LocateSlices = std::function<absl::StatusOr<LocatedFile>(uint32_t first)>;

// Downloads the file with the given digest to `path`. The file is verified but
// not synced. After an error, the next call keeps the slices that are complete.
// This class is not thread-safe.
class SliceReceiver {
 public:
  SliceReceiver(FileSystem* fs, std::string path, const Digest& digest)
      : fs_(fs), path_(std::move(path)), digest_(digest) {}

  // Returns false if the file is not in the store. DATA_LOSS means that an
  // object is missing or altered. INTERNAL and RESOURCE_EXHAUSTED mean that the
  // local disk failed.
  absl::StatusOr<bool> Receive(const SliceRoute& route,
                               const LocateSlices& locate);

 private:
  absl::Status Open(const LocatedFile& located);
  absl::Status Fetch(const SliceRoute& route, size_t index,
                     const std::string& url);
  // Marks a verified slice that is already in the file as complete, and adds
  // its frames to the file's frame table.
  absl::Status Note(size_t index, absl::string_view slice);

  FileSystem* const fs_;
  const std::string path_;
  const Digest digest_;
  std::vector<Digest> digests_;
  PartPrefix prefix_;
  Mutex mu_;  // Serialises the writes of one batch.
  std::unique_ptr<WritableFile> file_;
  std::vector<char> complete_;  // One flag for each slice.
};

}  // namespace diloco

#endif  // COMMON_BUCKET_SLICE_TRANSFER_H_
