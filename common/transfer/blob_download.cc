#include "common/transfer/blob_download.h"

#include <algorithm>
#include <deque>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "common/io/spare_file.h"
#include "common/wire/chunk_codec.h"

namespace diloco {
namespace {

constexpr int kMaxRestarts = 2;

// Each connection has two ranges of up to this size under way: one comes while
// the next is asked for.
constexpr uint64_t kRangeBytes = 2 << 20;
constexpr int kRangesPerConnection = 2;
// The parts of a pipelined sync download side by side, and share the pool.
constexpr size_t kRangesOfPart = 4;
// A single connection brings one range after the other, each as long as all
// before it: whether it needs company is only asked between them.
constexpr uint64_t kFirstRangeBytes = 4 << 20;
// TCP sends ten segments before it waits for an acknowledgement.
constexpr uint64_t kFirstFlightBytes = 13 << 10;

class Downloader {
 public:
  Downloader(Transport* transport, const TransferOptions& options,
             const std::string& session, const Digest& digest, uint64_t bytes,
             const std::string& path, const TransferCancel& cancel)
      : transfer_(transport, options, NameOfDownload(digest, path),
                  "downloading", bytes, cancel),
        options_(options),
        session_(session),
        digest_(digest),
        bytes_(bytes),
        path_(path),
        part_(path + ".part") {}

  absl::Status Run() {
    RETURN_IF_ERROR(Open());
    const absl::Status status = Complete();
    // What lies beyond is a spare's, and a later call must not take it for
    // ours.
    const absl::Status cut = file_->Truncate(have_);
    RETURN_IF_ERROR(status);
    RETURN_IF_ERROR(cut);
    // Not synced: after a crash it is downloaded or verified again.
    return options_.fs->Rename(part_, path_);
  }

 private:
  absl::Status Complete() {
    int mismatches = 0;
    bool inherited = have_ > 0;
    while (true) {
      if (transfer_.cancelled()) return transfer_.Cancelled();
      while (have_ < bytes_) {
        const uint64_t before = have_;
        const absl::Status status = Receive();
        if (have_ > before) transfer_.ResetBackoff();
        if (have_ == bytes_) break;
        RETURN_IF_ERROR(PauseOrGiveUp(status));
      }
      RETURN_IF_ERROR(DigestTo(bytes_));
      const Digest got = digester_.Finish();
      if (got == digest_) break;
      // A crash may leave damaged bytes, or those of the spare. That is no
      // news.
      if (std::exchange(inherited, false)) {
        RETURN_IF_ERROR(StartOver());
        continue;
      }
      const absl::Status mismatch = absl::DataLossError(absl::StrCat(
          part_, " has digest ", got.Short(), " instead of ", digest_.Short()));
      if (++mismatches >= kMaxRestarts) return transfer_.Named(mismatch);
      RETURN_IF_ERROR(StartOver());
      RETURN_IF_ERROR(transfer_.PauseAfter(mismatch));
    }
    return absl::OkStatus();
  }

  absl::Status Open() {
    const bool spare = TakeSpare(options_.fs, part_);
    ASSIGN_OR_RETURN(file_, options_.fs->OpenForWrite(part_));
    if (spare) return absl::OkStatus();
    ASSIGN_OR_RETURN(have_, file_->Size());
    if (have_ > bytes_) return StartOver();
    return DigestTo(have_ - have_ % kDigestRunBytes);
  }

  // From the page cache, in runs that the digester can spread over lanes and
  // cores.
  absl::Status DigestTo(uint64_t end) {
    if (end == digester_.bytes()) return absl::OkStatus();
    ASSIGN_OR_RETURN(const auto reader, options_.fs->OpenForRead(part_));
    while (digester_.bytes() < end) {
      run_.resize(std::min(kDigestRunBytes, end - digester_.bytes()));
      RETURN_IF_ERROR(reader->ReadAt(digester_.bytes(), absl::MakeSpan(run_)));
      digester_.Update(run_);
    }
    return absl::OkStatus();
  }

  absl::Status StartOver() {
    digester_ = BlockDigester();
    have_ = 0;
    return file_->Truncate(0);
  }

  struct Range {
    uint64_t end = 0;
    std::unique_ptr<RangeStream> stream;
    bool paced = false;
  };

  // Appends what comes until the file is whole or a stream fails.
  absl::Status Receive() {
    RETURN_IF_ERROR(transfer_.Connect());
    // On a slow link, one chunk may take longer than kLimitInDoubt and delay a
    // heartbeat in every pass. So a fruitless pass is followed by a patient
    // one.
    TransferWatch watch = transfer_.WatchStreams(/*impatient=*/!fruitless_);
    std::deque<Range> ranges;
    const uint64_t start = have_;
    uint64_t asked = have_;
    if (options_.down != nullptr) options_.down->Start(options_.beside_upload);
    absl::Status status;
    while (status.ok() && have_ < bytes_) {
      const size_t connections =
          options_.down == nullptr
              ? 1
              : static_cast<size_t>(options_.down->connections());
      const RangePlan plan = PlanRanges(connections, have_ - start);
      while (ranges.size() < plan.at_once && asked < bytes_) {
        uint64_t size = plan.bytes;
        // A link that breaks or damages every full chunk may carry small ones.
        if (little_came_ && asked - start < kMaxChunkBytes) {
          size = std::max(options_.min_chunk_bytes, asked - start);
        }
        size = std::min(size, bytes_ - asked);
        const size_t lane = connections == 1 ? 0 : IdlestLane(connections);
        ranges.push_back(Ask(asked, size, lane, &watch));
        asked += size;
      }
      if (options_.down != nullptr) options_.down->SetUsed(connections);
      // A pause holds back the next request, or the rest of a lone range. Any
      // other would leave the link idle for bytes that have already arrived.
      ranges.front().paced = ranges.size() <= plan.at_once &&
                             (asked < bytes_ || plan.at_once == 1);
      status = ReceiveRange(ranges.front(), watch);
      ranges.pop_front();
    }
    watch.End();
    ranges.clear();
    little_came_ = have_ - start < kMaxChunkBytes;
    fruitless_ = watch.stalled() && have_ == start;
    if (watch.stalled()) {
      return absl::DeadlineExceededError(
          absl::StrCat("no progress at ", have_, " of ", bytes_, " bytes"));
    }
    return status;
  }

  struct RangePlan {
    size_t at_once = 0;
    uint64_t bytes = 0;
  };

  RangePlan PlanRanges(size_t connections, uint64_t received) const {
    if (options_.down == nullptr) return {1, bytes_};
    // Each connection starts slowly after a pause, so all of them take a share.
    if (options_.beside_upload && connections > 1 &&
        bytes_ <= connections * options_.min_chunk_bytes)
      return {connections,
              std::max(kFirstFlightBytes, bytes_ / connections + 1)};
    std::optional<uint64_t> window =
        options_.beside_upload ? options_.up->OppositeWindow() : std::nullopt;
    if (!window && connections == 1) window = options_.down->NarrowWindow();
    size_t wanted =
        connections == 1 && !window ? 1 : connections * kRangesPerConnection;
    if (options_.beside_upload) wanted = std::min(wanted, kRangesOfPart);
    uint64_t size = connections == 1 ? std::max(kFirstRangeBytes, received)
                                     : PooledRange(received, wanted);
    if (window) {
      wanted = std::clamp<size_t>(*window / options_.min_chunk_bytes,
                                  kRangesPerConnection, wanted);
      size = std::max(options_.min_chunk_bytes, *window / wanted);
    }
    // A small remainder is not worth another round trip.
    if (wanted > 1 && bytes_ <= 2 * wanted * size)
      size = std::max(size, bytes_ / wanted + 1);
    return {wanted, size};
  }

  // A range that was requested cannot be paced, so all `ranges` together hold
  // only a few seconds of the link. They also spread a small file over the
  // pool.
  uint64_t PooledRange(uint64_t received, size_t ranges) const {
    const auto rate = static_cast<uint64_t>(options_.down->bytes_per_second());
    const uint64_t share = (rate > 0 ? 2 * rate : received) / kMaxConnections /
                           kRangesPerConnection;
    return std::max(options_.min_chunk_bytes,
                    std::min({kRangeBytes, share, bytes_ / ranges + 1}));
  }

  // After a loss, one connection may be far slower than the others.
  size_t IdlestLane(size_t connections) const {
    const Transport& transport = transfer_.transport();
    const size_t next = options_.down->NextConnection();
    size_t idlest = next;
    for (size_t i = 1; i < connections; ++i) {
      const size_t lane = (next + i) % connections;
      if (transport.AwaitedBytes(lane) < transport.AwaitedBytes(idlest))
        idlest = lane;
    }
    return idlest;
  }

  Range Ask(uint64_t offset, uint64_t size, size_t connection,
            TransferWatch* watch) {
    v1::ReadRequest request;
    request.set_session(session_);
    request.set_digest(digest_.ToBytes());
    request.set_offset(offset);
    request.set_limit(size);
    request.set_zstd(options_.zstd);
    transfer_.Count(WireBytes(request), 0);
    return {.end = offset + size,
            .stream = transfer_.transport().Read(connection, std::move(request),
                                                 watch)};
  }

  absl::Status ReceiveRange(const Range& range, TransferWatch& watch) {
    while (true) {
      const Instant start = options_.clock->Now();
      v1::ReadChunk* const chunk = range.stream->Next();
      if (chunk == nullptr) break;
      transfer_.Count(0, WireBytes(*chunk));
      watch.Progress();
      if (options_.down != nullptr) {
        options_.down->Passed(chunk->data().size(),
                              options_.clock->Now() - start);
      }
      RETURN_IF_ERROR(Append(*chunk, range, watch));
    }
    RETURN_IF_ERROR(range.stream->Finish());
    if (have_ == range.end) return absl::OkStatus();
    return absl::OutOfRangeError(
        absl::StrCat("the stream ended at ", have_, " of ", bytes_, " bytes"));
  }

  absl::Status Append(v1::ReadChunk& chunk, const Range& range,
                      TransferWatch& watch) {
    const uint64_t came = chunk.data().size();
    if (Crc32c(chunk.data()) != chunk.crc32c()) {
      return absl::AbortedError(absl::StrCat("the chunk at offset ", have_,
                                             " was damaged in transit"));
    }
    if (chunk.raw_bytes() != 0) {
      const absl::Status restored =
          RestoreChunk(chunk.raw_bytes(), chunk.mutable_data());
      if (!restored.ok()) return absl::OutOfRangeError(restored.message());
    }
    if (chunk.total_bytes() != 0 && chunk.total_bytes() != bytes_) {
      return absl::OutOfRangeError(absl::StrCat("the other side's file has ",
                                                chunk.total_bytes(),
                                                " bytes, expected ", bytes_));
    }
    if (chunk.offset() != have_ || chunk.data().size() > range.end - have_) {
      return absl::OutOfRangeError(absl::StrCat(
          "a chunk of ", chunk.data().size(), " bytes at offset ",
          chunk.offset(), " came, expected offset ", have_, " of ", bytes_));
    }
    absl::Status written = file_->WriteAt(have_, chunk.data());
    if (written.ok()) written = DigestTo(have_ - have_ % kDigestRunBytes);
    if (!written.ok()) {
      broken_ = true;
      return written;
    }
    have_ += chunk.data().size();
    transfer_.ShowProgress(have_);
    if (options_.down == nullptr) return absl::OkStatus();
    if (range.paced && have_ < bytes_)
      return transfer_.Pace(*options_.down, came, &watch);
    return transfer_.Pause(options_.down->TakeLast(came), &watch);
  }

  absl::Status PauseOrGiveUp(const absl::Status& status) {
    if (transfer_.cancelled()) return transfer_.Cancelled();
    if (broken_) return transfer_.Named(status);
    if (absl::IsDeadlineExceeded(status)) transfer_.transport().Renew();
    if (status.code() == absl::StatusCode::kOutOfRange &&
        ++misfits_ >= kMaxRestarts) {
      return transfer_.Named(absl::DataLossError(status.message()));
    }
    const bool again = IsTransient(status) ||
                       status.code() == absl::StatusCode::kAborted ||
                       status.code() == absl::StatusCode::kOutOfRange;
    if (!again) return transfer_.Named(status);
    return transfer_.PauseAfter(status);
  }

  Transfer transfer_;
  const TransferOptions& options_;
  const std::string& session_;
  const Digest digest_;
  const uint64_t bytes_;
  const std::string& path_;
  const std::string part_;

  std::unique_ptr<WritableFile> file_;
  BlockDigester digester_;
  std::string run_;
  uint64_t have_ = 0;
  bool broken_ = false;  // Our own disk failed.
  int misfits_ = 0;      // Streams that did not have the expected bytes.
  // The last pass stalled before its first chunk.
  bool fruitless_ = false;
  bool little_came_ = false;  // The last pass brought less than a full chunk.
};

}  // namespace

std::string NameOfDownload(const Digest& digest, const std::string& path) {
  return absl::StrCat("download of ", digest.Short(), " to ", path);
}

absl::Status DownloadBlob(Transport* transport, const TransferOptions& options,
                          const std::string& session, const Digest& digest,
                          uint64_t bytes, const std::string& path,
                          const TransferCancel& cancel) {
  return Downloader(transport, options, session, digest, bytes, path, cancel)
      .Run();
}

}  // namespace diloco
