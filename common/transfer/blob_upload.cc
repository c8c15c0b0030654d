#include "common/transfer/blob_upload.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "common/transfer/range_mover.h"
#include "common/wire/chunk_codec.h"
#include "common/wire/message_codec.h"

namespace diloco {
namespace {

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
        calls_(options.pipeline ? options.pipeline->calls.get() : transport,
               options, NameOfUpload(key), "uploading", value.bytes(), cancel),
        options_(options),
        identity_(identity),
        key_(key),
        value_(value),
        file_(file) {}

  absl::StatusOr<UploadResult> Run() {
    RETURN_IF_ERROR(transfer_.AwaitTurnToAsk());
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
    streams_ = std::clamp<size_t>(begun.streams(), 1, kMaxRangesOfFile);
    zstd_ = options_.zstd && begun.zstd();
    if (begun.offset() < value_.bytes()) {
      RETURN_IF_ERROR(transfer_.AwaitTurnToSend());
      RETURN_IF_ERROR(transfer_.Connect());
      const absl::Status sent = mover_.Run(begun.offset(), streams_);
      RETURN_IF_ERROR(permanent());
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
    const absl::Status status =
        calls_.Call(Method::kBeginUpload, request, &response);
    // Its refusals are about key, value or session: they stay.
    if (!status.ok()) return IsTransient(status) ? status : Permanent(status);
    RETURN_IF_ERROR(Observe(asked, response.fencing()));
    return response;
  }

  // Runs beside the calls for other ranges.
  absl::Status Send(RangeCall& range) {
    const std::unique_ptr<ChunkStream> stream =
        transfer_.transport().Write(range.lane, &range.group);
    v1::WriteChunk chunk;
    const Fencing asked = identity_->Identify(&chunk);
    *chunk.mutable_key() = key_;
    chunk.set_waits(streams_ > 1);
    const uint64_t end = range.offset + range.bytes;
    for (uint64_t offset = range.offset; offset < end;) {
      std::string* const data = chunk.mutable_data();
      data->resize(std::min(options_.max_chunk_bytes, end - offset));
      RETURN_IF_ERROR(Permanent(file_.ReadAt(offset, absl::MakeSpan(*data))));
      chunk.set_offset(offset);
      offset += data->size();
      chunk.set_raw_bytes(zstd_ ? ShrinkChunk(data) : 0);
      chunk.set_crc32c(Crc32c(*data));
      // After a refusal, a separate call tells a wrong digest from a damaged
      // chunk.
      if (offset == value_.bytes() && options_.pipeline && !was_refused_)
        chunk.set_finish_digest(value_.digest());
      if (!stream->Send(chunk)) break;
      range.on_wire += data->size();
      transfer_.Count(WireBytes(chunk), 0);
      range.watch->Progress();
      chunk.clear_session();
      chunk.clear_fencing();
      chunk.clear_key();
    }
    v1::WriteResponse response;
    RETURN_IF_ERROR(stream->Finish(&response));
    transfer_.Count(0, WireBytes(response));
    RETURN_IF_ERROR(Observe(asked, response.fencing()));
    MutexLock lock(&mu_);
    if (response.has_finished()) finished_ = response.finished();
    return absl::OkStatus();
  }

  absl::StatusOr<std::optional<UploadResult>> Finish() {
    RETURN_IF_ERROR(calls_.Connect());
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
    if (!permanent().ok()) return transfer_.Named(status);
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
      if (options_.pipeline != nullptr) calls_.transport().Renew();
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

  absl::Status Observe(const Fencing& asked, const v1::Fencing& reply) {
    const absl::Status status = identity_->Observe(asked, reply);
    return IsTransient(status) ? status : Permanent(status);
  }

  // Marks an error as one that no retry helps against.
  absl::Status Permanent(absl::Status status) {
    MutexLock lock(&mu_);
    permanent_.Update(status);
    return status;
  }
  absl::Status permanent() {
    MutexLock lock(&mu_);
    return permanent_;
  }

  Transfer transfer_;
  Transfer calls_;
  RangeMover mover_{&transfer_, std::bind_front(&Uploader::Send, this)};
  const TransferOptions& options_;
  CallerIdentity* const identity_;
  const v1::UpdateKey& key_;
  const v1::UpdateValue& value_;
  const ReadableFile& file_;

  size_t streams_ = 1;  // The other side allows so many.
  bool zstd_ = false;
  std::optional<uint64_t> last_offset_;
  // This pass's streams set it, under mu_.
  std::optional<v1::FinishUploadResponse> finished_;
  bool was_refused_ = false;
  int refusals_ = 0;
  int digest_mismatches_ = 0;
  Mutex mu_;
  absl::Status permanent_ ABSL_GUARDED_BY(mu_);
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
