// Writing and reading part files.
#include "common/tensor/part_file.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "common/io/disk_watch.h"
#include "common/tensor/error_feedback.h"

namespace diloco {
namespace {

absl::string_view AsBytes(absl::Span<const float> values) {
  return absl::string_view(reinterpret_cast<const char*>(values.data()),
                           values.size() * sizeof(float));
}

}  // namespace

Digest DigestOfValues(absl::Span<const float> values) {
  return BlockDigest(AsBytes(values));
}

int64_t FramesAtOnce() { return std::min(2 * ParallelThreads(), 16); }

PartWriter::PartWriter(WritableFile* file, PartHeader header,
                       PartEncoding encoding)
    : file_(file),
      header_(header),
      encoding_(encoding),
      prefix_bytes_(PartPrefixBytes(header.elements)),
      next_offset_(prefix_bytes_) {
  DILOCO_CHECK(header.elements >= 1 && header.elements <= kMaxPartElements &&
               header.first_element >= 0 &&
               header.first_element % kFrameElements == 0)
      << "elements " << header.elements << " first " << header.first_element;
  const size_t residuals = encoding.residual.size();
  DILOCO_CHECK(
      (residuals == 0 || residuals == static_cast<size_t>(header.elements)) &&
      (encoding.error.empty() || encoding.error.size() == residuals))
      << residuals << " and " << encoding.error.size();
  run_.resize(
      std::min(file_bytes(),
               kDigestRunBytes + EncodedBytes(header.codec, kFrameElements)));
}

uint64_t PartWriter::file_bytes() const {
  return PartFileBytes(header_.codec, header_.elements);
}

void PartWriter::EncodeFrame(size_t index, absl::Span<const float> values,
                             absl::Span<char> out) const {
  thread_local std::vector<float> corrected, decoded;
  const size_t first = index * kFrameElements;
  if (!encoding_.residual.empty()) {
    corrected.assign(values.begin(), values.end());
    AddResidual(encoding_.residual.subspan(first, values.size()),
                absl::MakeSpan(corrected), TraitsOf(header_.codec).error_decay);
    values = corrected;
  }
  Rounding rounding = encoding_.rounding;
  rounding.stream = header_.first_element / kFrameElements + index;
  Encode(header_.codec, values, out, rounding);
  if (!encoding_.error.empty()) {
    decoded.resize(values.size());
    Decode(header_.codec, out, absl::MakeSpan(decoded));
    KeepError(values, decoded, encoding_.error.subspan(first, values.size()));
  }
}

absl::Status PartWriter::Append(absl::Span<const float> values) {
  const int64_t left = header_.elements - std::ssize(frames_) * kFrameElements;
  const int64_t given = std::ssize(values);
  DILOCO_CHECK(given == left || (given < left && given % kFrameElements == 0))
      << given << " values at frame " << frames_.size() << ", with " << left
      << " left";
  const int64_t first = std::ssize(frames_);
  return AppendEncoded(FrameCount(given), [&](int64_t frame,
                                              absl::Span<char> out) {
    EncodeFrame(
        frame, values.subspan((frame - first) * kFrameElements, kFrameElements),
        out);
    return absl::OkStatus();
  });
}

absl::Status PartWriter::AppendEncoded(int64_t count, FrameFiller fill) {
  const int64_t end = std::ssize(frames_) + count;
  DILOCO_CHECK(end <= FrameCount(header_.elements)) << end;
  const uint64_t stride = EncodedBytes(header_.codec, kFrameElements);
  while (std::ssize(frames_) < end) {
    const int64_t first = std::ssize(frames_);
    const int64_t batch = std::min<int64_t>(
        end - first, (kDigestRunBytes - filled_) / stride + 1);
    char* const encoded = run_.data() + filled_;
    frames_.resize(first + batch);
    RETURN_IF_ERROR(TryParallelFor(batch, [&](int64_t i) {
      const int64_t elements = std::min(
          kFrameElements, header_.elements - (first + i) * kFrameElements);
      const absl::Span<char> out(encoded + i * stride,
                                 EncodedBytes(header_.codec, elements));
      const absl::Status status = fill(first + i, out);
      frames_[first + i] = {next_offset_ + i * stride,
                            static_cast<uint32_t>(out.size()),
                            Crc32c({out.data(), out.size()})};
      return status;
    }));
    const uint64_t bytes = (batch - 1) * stride + frames_.back().bytes;
    RETURN_IF_ERROR(file_->WriteAt(next_offset_, {encoded, bytes}));
    next_offset_ += bytes;
    filled_ += bytes;
    if (filled_ < kDigestRunBytes) continue;
    HashRun();
    // So that a sync at the end finds most of the file on disk already.
    if (encoding_.write_back) file_->StartWriteBack();
  }
  return absl::OkStatus();
}

// Leaves less than a block in run_.
void PartWriter::HashRun() {
  absl::string_view bytes(run_.data(), filled_);
  const absl::string_view shared =
      bytes.substr(0, -(prefix_bytes_ + head_.size()) % kDigestBlockBytes);
  absl::StrAppend(&head_, shared);
  bytes.remove_prefix(shared.size());
  filled_ = bytes.size() % kDigestBlockBytes;
  rest_.Update(bytes.substr(0, bytes.size() - filled_));
  std::memmove(run_.data(), bytes.data() + bytes.size() - filled_, filled_);
}

absl::StatusOr<Digest> PartWriter::Finish() {
  const std::string prefix = SerializePartPrefix(header_, frames_);
  RETURN_IF_ERROR(file_->WriteAt(0, prefix));
  HashRun();
  BlockDigester head;
  head.Update(prefix);
  head.Update(head_);
  std::vector<Digest> blocks = head.Blocks();
  rest_.Update({run_.data(), filled_});
  const std::vector<Digest> rest = rest_.Blocks();
  blocks.insert(blocks.end(), rest.begin(), rest.end());
  return DigestOfBlocks(blocks);
}

absl::StatusOr<PartReader> PartReader::Open(std::unique_ptr<ReadableFile> file,
                                            std::string name) {
  PartReader reader;
  reader.file_ = std::move(file);
  reader.name_ = std::move(name);
  ASSIGN_OR_RETURN(reader.bytes_, reader.file_->Map());
  const std::string path = reader.name_;
  const DiskCall call(path);
  auto prefix = ParsePartPrefix(
      absl::string_view(reader.bytes_.data(), reader.bytes_.size()));
  if (!prefix.ok()) return WithContext(prefix.status(), reader.name_);
  reader.prefix_ = *std::move(prefix);
  const uint64_t expected =
      PartFileBytes(reader.header().codec, reader.header().elements);
  if (reader.bytes_.size() != expected) {
    return absl::InvalidArgumentError(
        absl::StrCat(reader.name_, ": part file: size is ",
                     reader.bytes_.size(), " bytes, expected ", expected));
  }
  return reader;
}

int64_t PartReader::FrameElements(int64_t index) const {
  return std::min(kFrameElements, header().elements - index * kFrameElements);
}

absl::Span<const char> PartReader::FrameBytes(int64_t index) const {
  const FrameEntry& entry = prefix_.frames[index];
  return bytes_.subspan(entry.offset, entry.bytes);
}

absl::Status PartReader::CheckFrame(int64_t index, uint32_t crc) const {
  const FrameEntry& entry = prefix_.frames[index];
  if (crc != entry.crc) {
    return absl::DataLossError(absl::StrCat(
        name_, ": frame ", index, " of ", frames(), " (", entry.bytes,
        " bytes at offset ", entry.offset, ") has checksum ", absl::Hex(crc),
        ", expected ", absl::Hex(entry.crc), ": the file was damaged"));
  }
  return absl::OkStatus();
}

absl::Status PartReader::ReadFrame(int64_t index, absl::Span<float> out) const {
  const DiskCall call(name_);
  const absl::Span<const char> encoded = FrameBytes(index);
  RETURN_IF_ERROR(CheckFrame(
      index, Crc32c(absl::string_view(encoded.data(), encoded.size()))));
  Decode(header().codec, encoded, out);
  return absl::OkStatus();
}

absl::Status PartReader::Verify() const {
  if (*verified_) return absl::OkStatus();
  RETURN_IF_ERROR(TryParallelFor(frames(), [&](int64_t i) {
    const DiskCall call(name_);
    return CheckFrame(i, Crc32c({FrameBytes(i).data(), FrameBytes(i).size()}));
  }));
  *verified_ = true;
  return absl::OkStatus();
}

Values PartReader::values() const {
  return {header().elements, [this](int64_t first, absl::Span<float> out) {
            return TryParallelFor(FrameCount(out.size()), [&](int64_t i) {
              return ReadFrame(first / kFrameElements + i,
                               out.subspan(i * kFrameElements, kFrameElements));
            });
          }};
}

}  // namespace diloco
