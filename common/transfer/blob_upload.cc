#include "common/transfer/blob_upload.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "common/wire/chunk_codec.h"
#include "common/wire/message_codec.h"

namespace diloco {
namespace {

// A chunk that goes out faster than this gets a larger successor, a slower one
// a smaller.
constexpr absl::Duration kChunkTime = absl::Milliseconds(250);
// A chunk is at most this share of what its stream has carried, so that a line
// that breaks early each time still makes progress and repeats little.
constexpr uint64_t kChunkShare = 8;
constexpr absl::Duration kAdmissionPoll = absl::Milliseconds(10);
// Refusals in a row at the same offset before the upload is given up.
constexpr int kMaxRefusals = 5;
constexpr int kMaxDigestMismatches = 2;

class Uploader {
 public:
  Uploader(Transport* transport, const TransferOptions& options,
           CallerIdentity* identity, const v1::UpdateKey& key,
           const v1::UpdateValue& value, const ReadableFile& file,
           const TransferCancel& cancel)
      : transfer_(transport, options, NameOfUpload(key), "uploading",
                  value.bytes(), cancel),
        calls_(options.calls != nullptr ? options.calls : transport, options,
               NameOfUpload(key), "uploading", value.bytes(), cancel),
        options_(options),
        identity_(identity),
        key_(key),
        value_(value),
        file_(file) {}

  absl::StatusOr<UploadResult> Run() {
    while (true) {
      if (transfer_.cancelled()) return transfer_.Cancelled();
      absl::StatusOr<std::optional<UploadResult>> result = Try();
      if (result.ok() && result->has_value()) return **result;
      if (!result.ok()) {
        RETURN_IF_ERROR(PauseOrGiveUp(result.status()));
      }
    }
  }

 private:
  // One pass: a verdict, nothing (begin again at once) or what went wrong.
  absl::StatusOr<std::optional<UploadResult>> Try() {
    RETURN_IF_ERROR(calls_.Connect());
    ASSIGN_OR_RETURN(const v1::BeginUploadResponse begun, Begin());
    if (begun.verdict() == v1::VERDICT_QUEUED) {
      if (begun.waited()) return std::optional<UploadResult>();
      return absl::ResourceExhaustedError(
          absl::StrCat("queued: ", begun.reason()));
    }
    if (begun.verdict() != v1::VERDICT_SEND) {
      return Verdict(begun.verdict(), begun.reason());
    }
    if (begun.offset() > value_.bytes()) {
      return absl::DataLossError(
          absl::StrCat("the other side has ", begun.offset(),
                       " bytes of an update of ", value_.bytes()));
    }
    NoteOffset(begun.offset());
    finished_.reset();
    max_streams_ = std::max(begun.streams(), 1u);
    zstd_ = options_.zstd && begun.zstd();
    if (begun.offset() < value_.bytes()) {
      if (options_.before_send) options_.before_send();
      if (options_.calls != nullptr) RETURN_IF_ERROR(transfer_.Connect());
      const absl::Status sent = SendWhenAdmitted(begun.offset());
      // Content that can never be used has a verdict, which Finish asks for.
      if (!absl::IsInvalidArgument(sent)) RETURN_IF_ERROR(sent);
    }
    if (finished_.has_value())
      return Verdict(finished_->verdict(), finished_->reason());
    return Finish();
  }

  absl::StatusOr<std::optional<UploadResult>> Verdict(
      v1::Verdict verdict, const std::string& reason) {
    absl::StatusOr<UploadResult> result = FinalVerdict(verdict, reason);
    if (!result.ok()) return Permanent(result.status());
    return std::make_optional(*std::move(result));
  }

  absl::StatusOr<v1::BeginUploadResponse> Begin() {
    v1::BeginUploadRequest request;
    const Fencing asked = identity_->Identify(&request);
    *request.mutable_key() = key_;
    *request.mutable_value() = value_;
    request.set_max_wait_ms(
        absl::ToInt64Milliseconds(options_.control_deadline / 3));
    v1::BeginUploadResponse response;
    const Instant start = options_.clock->Now();
    const absl::Status status =
        calls_.Call(Method::kBeginUpload, request, &response);
    if (status.ok() && !response.waited() && options_.up != nullptr &&
        options_.calls == nullptr) {
      options_.up->NoteRoundTrip(options_.clock->Now() - start);
    }
    // Its refusals are about key, value or session: they stay.
    if (!status.ok()) return IsTransient(status) ? status : Permanent(status);
    RETURN_IF_ERROR(Observe(asked, response.fencing()));
    return response;
  }

  absl::Status SendWhenAdmitted(uint64_t offset) {
    if (options_.calls == nullptr || options_.up == nullptr)
      return Send(offset);
    const Instant start = options_.clock->Now();
    bool waited = false;
    for (; !options_.up->AdmitPart(value_.bytes()); waited = true)
      RETURN_IF_ERROR(transfer_.Pause(kAdmissionPoll));
    if (waited) options_.up->Passed(0, options_.clock->Now() - start);
    admitted_ = true;
    absl::Status sent = Send(offset);
    EndPart();
    return sent;
  }

  void EndPart() {
    if (std::exchange(admitted_, false)) options_.up->EndPart(value_.bytes());
  }

  // Streams from `offset` to the end of the file.
  absl::Status Send(uint64_t offset) {
    TransferWatch watch = transfer_.WatchStreams(/*impatient=*/true);
    // Chunks go over them in turn, as the other side takes them in order.
    std::vector<std::unique_ptr<ChunkStream>> streams;
    v1::WriteChunk chunk;
    const uint64_t start_offset = offset;
    chunk_bytes_ = options_.min_chunk_bytes;
    if (options_.up != nullptr)
      options_.up->Start(/*pipelined=*/options_.calls != nullptr);
    const Fencing asked = identity_->fencing();
    absl::Status read_status;
    size_t turn = 0;
    for (; offset < value_.bytes(); ++turn) {
      if (turn == streams.size()) {
        turn = 0;
        if (streams.size() < WantedStreams()) {
          turn = streams.size();
          const size_t lane =
              options_.up == nullptr ? 0 : options_.up->NextConnection();
          streams.push_back(transfer_.transport().Write(lane, &watch));
          chunk.set_session(identity_->session());
          EncodeFencing(asked, chunk.mutable_fencing());
          *chunk.mutable_key() = key_;
          if (options_.up != nullptr) options_.up->SetUsed(turn + 1);
        }
      }
      std::string* const data = chunk.mutable_data();
      data->resize(std::min(chunk_bytes_, value_.bytes() - offset));
      read_status =
          file_.ReadAt(offset, absl::MakeSpan(data->data(), data->size()));
      if (!read_status.ok()) break;
      const uint64_t raw_bytes = data->size();
      chunk.set_raw_bytes(zstd_ ? ShrinkChunk(data) : 0);
      if (!Pace(data->size(), watch)) break;
      chunk.set_offset(offset);
      chunk.set_crc32c(Crc32c(*data));
      chunk.set_waits(streams.size() > 1);
      if (offset + raw_bytes == value_.bytes() && FinishesInStream())
        chunk.set_finish_digest(value_.digest());
      const Instant start = options_.clock->Now();
      if (!streams[turn]->Send(chunk)) break;
      const absl::Duration took = options_.clock->Now() - start;
      transfer_.Count(WireBytes(chunk), 0);
      watch.Progress();
      if (options_.up != nullptr) options_.up->Passed(data->size(), took);
      offset += raw_bytes;
      transfer_.ShowProgress(offset);
      AdaptChunk(took, (offset - start_offset) / streams.size());
      chunk.clear_session();
      chunk.clear_fencing();
      chunk.clear_key();
    }
    if (offset == value_.bytes() && options_.on_sent) options_.on_sent();
    if (!read_status.ok()) watch.End();
    // The streams end in the order of their last chunks.
    std::rotate(streams.begin(), streams.begin() + static_cast<ptrdiff_t>(turn),
                streams.end());
    std::vector<v1::WriteResponse> responses;
    const absl::Status status = FinishAll(streams, &responses);
    if (!read_status.ok()) return Permanent(read_status);
    if (watch.stalled()) {
      return absl::DeadlineExceededError(absl::StrCat(
          "no progress at ", offset, " of ", value_.bytes(), " bytes"));
    }
    RETURN_IF_ERROR(status);
    for (const v1::WriteResponse& response : responses) {
      transfer_.Count(0, WireBytes(response));
      RETURN_IF_ERROR(Observe(asked, response.fencing()));
      if (response.has_finished()) finished_ = response.finished();
    }
    return absl::OkStatus();
  }

  bool FinishesInStream() const {
    // After a refusal, a separate call tells a wrong digest from a damaged
    // chunk.
    if (options_.calls == nullptr || was_refused_) return false;
    // A pool's only stream would hold its admission while the disk syncs.
    return max_streams_ > 1 || !admitted_ || options_.up->connections() == 1;
  }

  size_t WantedStreams() const {
    if (options_.up == nullptr) return 1;
    return std::min(static_cast<size_t>(options_.up->connections()),
                    max_streams_);
  }

  // When one fails the others are cancelled: its reason is the one that counts.
  absl::Status FinishAll(
      const std::vector<std::unique_ptr<ChunkStream>>& streams,
      std::vector<v1::WriteResponse>* responses) {
    for (const auto& stream : streams) stream->Close();
    absl::Status reason;
    for (const auto& stream : streams) {
      // The link is free while the last stream awaits the coordinator's disk.
      if (streams.size() > 1 && stream == streams.back()) EndPart();
      const absl::Status status = stream->Finish(&responses->emplace_back());
      if (reason.ok() || (absl::IsCancelled(reason) && !status.ok())) {
        reason = status;
      }
    }
    return reason;
  }

  absl::StatusOr<std::optional<UploadResult>> Finish() {
    if (options_.calls != nullptr) RETURN_IF_ERROR(calls_.Connect());
    v1::FinishUploadRequest request;
    const Fencing asked = identity_->Identify(&request);
    *request.mutable_key() = key_;
    request.set_digest(value_.digest());
    v1::FinishUploadResponse response;
    const absl::Status status =
        calls_.Call(Method::kFinishUpload, request, &response);
    if (status.code() == absl::StatusCode::kDataLoss &&
        ++digest_mismatches_ >= kMaxDigestMismatches) {
      return Permanent(status);
    }
    RETURN_IF_ERROR(status);
    RETURN_IF_ERROR(Observe(asked, response.fencing()));
    return Verdict(response.verdict(), response.reason());
  }

  // Whether and when to begin again after `status`.
  absl::Status PauseOrGiveUp(const absl::Status& status) {
    if (permanent_) return transfer_.Named(status);
    if (transfer_.cancelled()) return transfer_.Cancelled();
    switch (status.code()) {
      // Who we are or what we send is refused for good.
      case absl::StatusCode::kUnauthenticated:
      case absl::StatusCode::kPermissionDenied:
      case absl::StatusCode::kAlreadyExists:
      case absl::StatusCode::kUnimplemented:
        return transfer_.Named(status);
      default:
        break;
    }
    // No answer, or no progress.
    if (absl::IsDeadlineExceeded(status)) {
      transfer_.transport().Renew();
      if (options_.calls != nullptr) options_.calls->Renew();
    }
    was_refused_ |= !IsTransient(status);
    // The other side refused a chunk or the end. Begin tells where it stands or
    // gives a verdict; a refusal that comes back at the same offset is final.
    if (!IsTransient(status) && ++refusals_ > kMaxRefusals) {
      return WithContext(status, absl::StrCat(NameOfUpload(key_), ", refused ",
                                              refusals_, " times"));
    }
    return transfer_.PauseAfter(status);
  }

  void NoteOffset(uint64_t offset) {
    if (last_offset_ == offset) return;
    // The other side moved: what failed before has been overcome.
    if (last_offset_.has_value()) transfer_.ResetBackoff();
    if (offset > last_offset_.value_or(0)) refusals_ = 0;
    last_offset_ = offset;
  }

  // False when the caller wants no more.
  bool Pace(uint64_t bytes, TransferWatch& watch) {
    if (options_.up == nullptr) return true;
    return transfer_.Pace(*options_.up, bytes, &watch).ok();
  }

  void AdaptChunk(absl::Duration took, uint64_t carried) {
    if (took < kChunkTime / 2) chunk_bytes_ *= 2;
    if (took > kChunkTime) chunk_bytes_ /= 2;
    uint64_t limit = carried / kChunkShare;
    if (options_.up != nullptr) {
      limit = std::min(limit, options_.up->MaxPiece());
    }
    chunk_bytes_ =
        std::clamp(std::min(chunk_bytes_, limit), options_.min_chunk_bytes,
                   options_.max_chunk_bytes);
  }

  absl::Status Observe(const Fencing& asked, const v1::Fencing& reply) {
    const absl::Status status = identity_->Observe(asked, reply);
    return IsTransient(status) ? status : Permanent(status);
  }

  // Marks an error as one that no retry helps against.
  absl::Status Permanent(absl::Status status) {
    if (!status.ok()) permanent_ = true;
    return status;
  }

  Transfer transfer_;
  Transfer calls_;
  const TransferOptions& options_;
  CallerIdentity* const identity_;
  const v1::UpdateKey& key_;
  const v1::UpdateValue& value_;
  const ReadableFile& file_;

  uint64_t chunk_bytes_ = 0;
  size_t max_streams_ = 1;  // The other side allows so many.
  bool zstd_ = false;
  std::optional<uint64_t> last_offset_;
  std::optional<v1::FinishUploadResponse> finished_;  // By this pass's streams.
  bool admitted_ = false;
  bool was_refused_ = false;
  int refusals_ = 0;
  int digest_mismatches_ = 0;
  bool permanent_ = false;
};

}  // namespace

absl::StatusOr<UploadResult> FinalVerdict(v1::Verdict verdict,
                                          const std::string& reason) {
  if (verdict == v1::VERDICT_ACCEPTED || verdict == v1::VERDICT_LATE ||
      verdict == v1::VERDICT_REFUSED) {
    return UploadResult{verdict, reason};
  }
  return absl::InvalidArgumentError(absl::StrCat(
      "the coordinator answered with verdict ", static_cast<int>(verdict),
      ", which this build does not know; update this program"));
}

std::string NameOfUpload(const v1::UpdateKey& key) {
  return absl::StrCat("upload of fragment ", key.fragment(), " round ",
                      key.round());
}

absl::StatusOr<UploadResult> UploadBlob(Transport* transport,
                                        const TransferOptions& options,
                                        CallerIdentity* identity,
                                        const v1::UpdateKey& key,
                                        const v1::UpdateValue& value,
                                        const ReadableFile& file,
                                        const TransferCancel& cancel) {
  return Uploader(transport, options, identity, key, value, file, cancel).Run();
}

}  // namespace diloco
