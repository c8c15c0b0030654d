#include "common/transfer/blob_download.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "common/io/spare_file.h"
#include "common/transfer/range_mover.h"
#include "common/wire/chunk_codec.h"

namespace diloco {
namespace {

constexpr int kMaxRestarts = 2;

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

  // Appends what comes until the file is whole or a stream fails.
  absl::Status Receive() {
    RETURN_IF_ERROR(transfer_.Connect());
    return mover_.Run(have_, kMaxRangesOfFile);
  }

  absl::Status Fetch(RangeCall& range) const {
    v1::ReadRequest request;
    request.set_session(session_);
    request.set_digest(digest_.ToBytes());
    request.set_offset(range.offset);
    request.set_limit(range.bytes);
    request.set_zstd(options_.zstd);
    transfer_.Count(WireBytes(request), 0);
    const std::unique_ptr<RangeStream> stream = transfer_.transport().Read(
        range.lane, std::move(request), &range.group);
    uint64_t offset = range.offset;
    const uint64_t end = offset + range.bytes;
    while (v1::ReadChunk* const chunk = stream->Next()) {
      transfer_.Count(0, WireBytes(*chunk));
      range.watch->Progress();
      range.on_wire += chunk->data().size();
      RETURN_IF_ERROR(Unpack(*chunk, offset, end));
      offset += chunk->data().size();
      range.received.push_back(std::move(*chunk->mutable_data()));
    }
    RETURN_IF_ERROR(stream->Finish());
    if (offset == end) return absl::OkStatus();
    return absl::OutOfRangeError(
        absl::StrCat("the stream ended at ", offset, " of ", bytes_, " bytes"));
  }

  absl::Status Unpack(v1::ReadChunk& chunk, uint64_t offset,
                      uint64_t end) const {
    if (Crc32c(chunk.data()) != chunk.crc32c()) {
      return absl::AbortedError(absl::StrCat("the chunk at offset ", offset,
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
    if (chunk.offset() != offset || chunk.data().size() > end - offset) {
      return absl::OutOfRangeError(absl::StrCat(
          "a chunk of ", chunk.data().size(), " bytes at offset ",
          chunk.offset(), " came, expected offset ", offset, " of ", bytes_));
    }
    return absl::OkStatus();
  }

  absl::Status Append(const RangeCall& range) {
    for (const std::string& data : range.received) {
      absl::Status written = file_->WriteAt(have_, data);
      if (written.ok()) written = DigestTo(have_ - have_ % kDigestRunBytes);
      broken_ = !written.ok();
      RETURN_IF_ERROR(written);
      have_ += data.size();
    }
    return absl::OkStatus();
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
  RangeMover mover_{&transfer_, std::bind_front(&Downloader::Fetch, this),
                    std::bind_front(&Downloader::Append, this)};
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
