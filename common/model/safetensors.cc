#include "common/model/safetensors.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/lfs_pointer.h"
#include "common/base/little_endian.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/safetensors_header.h"
#include "common/tensor/codec.h"

namespace diloco {
namespace {

constexpr size_t kLengthBytes = 8;
// Values converted at a time.
constexpr size_t kChunkElements = 1 << 18;

}  // namespace

absl::StatusOr<SafetensorsReader> SafetensorsReader::Open(
    FileSystem* fs, const std::string& path) {
  SafetensorsReader reader;
  reader.path_ = path;
  ASSIGN_OR_RETURN(reader.file_, fs->OpenForRead(path));
  ASSIGN_OR_RETURN(reader.file_bytes_, reader.file_->Size());
  if (reader.file_bytes_ < kLengthBytes) {
    return absl::InvalidArgumentError(absl::StrCat(
        path, ": not a safetensors file: it has ", reader.file_bytes_,
        " bytes, the header length alone takes 8"));
  }
  char length_bytes[kLengthBytes];
  RETURN_IF_ERROR(reader.ReadAt(0, absl::MakeSpan(length_bytes)));
  const uint64_t length = LoadLe<uint64_t>(length_bytes);
  if (length > reader.file_bytes_ - kLengthBytes) {
    std::string head(
        std::min<uint64_t>(reader.file_bytes_, kLfsPointerStart.size()), '\0');
    RETURN_IF_ERROR(reader.ReadAt(0, absl::MakeSpan(head)));
    RETURN_IF_ERROR(WithContext(RefuseLfsPointer(head), path));
    return absl::InvalidArgumentError(
        absl::StrCat(path, ": header length ", length, ", file has ",
                     reader.file_bytes_, " bytes"));
  }
  if (length > kMaxSafetensorsHeader) {
    return absl::InvalidArgumentError(
        absl::StrCat(path, ": header length ", length,
                     " is above the limit of ", kMaxSafetensorsHeader));
  }
  std::string json(length, '\0');
  RETURN_IF_ERROR(reader.ReadAt(kLengthBytes, absl::MakeSpan(json)));
  reader.data_start_ = kLengthBytes + length;
  absl::StatusOr<SafetensorsHeader> header =
      ParseSafetensorsHeader(json, reader.file_bytes_ - reader.data_start_);
  if (!header.ok()) return WithContext(header.status(), path);
  reader.tensors_ = std::move(header->tensors);
  reader.metadata_ = std::move(header->metadata);
  for (size_t i = 0; i < reader.tensors_.size(); ++i) {
    reader.index_.emplace(reader.tensors_[i].name, i);
  }
  return reader;
}

const SafetensorsEntry* SafetensorsReader::Find(absl::string_view name) const {
  const auto it = index_.find(std::string(name));
  return it == index_.end() ? nullptr : &tensors_[it->second];
}

absl::Status SafetensorsReader::ReadAt(uint64_t offset,
                                       absl::Span<char> out) const {
  const absl::Status status = file_->ReadAt(offset, out);
  if (status.code() != absl::StatusCode::kOutOfRange) return status;
  return absl::DataLossError(absl::StrCat(
      path_, ": the file had ", file_bytes_,
      " bytes when it was opened and is shorter now; restore it and start "
      "again"));
}

absl::Status SafetensorsReader::ReadBytes(const SafetensorsEntry& entry,
                                          absl::Span<char> out) const {
  if (out.size() != entry.end - entry.begin) {
    return absl::InvalidArgumentError(
        absl::StrCat(path_, ": tensor \"", Printable(entry.name), "\" has ",
                     entry.end - entry.begin, " bytes, not ", out.size()));
  }
  return ReadAt(data_start_ + entry.begin, out);
}

absl::Status SafetensorsReader::ReadFloats(const SafetensorsEntry& entry,
                                           absl::Span<float> out) const {
  Codec codec = Codec::kFp32;
  if (entry.dtype == "F16") {
    codec = Codec::kFp16;
  } else if (entry.dtype == "BF16") {
    codec = Codec::kBf16;
  } else if (entry.dtype != "F32") {
    return absl::InvalidArgumentError(
        absl::StrCat(path_, ": tensor \"", Printable(entry.name), "\" is ",
                     entry.dtype, "; weights are read from F32, F16 or BF16"));
  }
  if (out.size() != entry.elements) {
    return absl::InvalidArgumentError(
        absl::StrCat(path_, ": tensor \"", Printable(entry.name), "\" has ",
                     entry.elements, " values, not ", out.size()));
  }
  std::vector<char> buffer(
      EncodedBytes(codec, std::min(out.size(), kChunkElements)));
  uint64_t offset = data_start_ + entry.begin;
  while (!out.empty()) {
    const size_t count = std::min(out.size(), kChunkElements);
    const absl::Span<char> bytes =
        absl::MakeSpan(buffer).first(EncodedBytes(codec, count));
    RETURN_IF_ERROR(ReadAt(offset, bytes));
    Decode(codec, bytes, out.first(count));
    offset += bytes.size();
    out.remove_prefix(count);
  }
  return absl::OkStatus();
}

absl::Status SafetensorsReader::ReadFloatRange(SafetensorsEntry entry,
                                               uint64_t first,
                                               absl::Span<float> out) const {
  entry.begin += first * SafetensorsDtypeBits(entry.dtype) / 8;
  entry.elements = std::min<uint64_t>(
      out.size(), entry.elements - std::min(first, entry.elements));
  return ReadFloats(entry, out);
}

}  // namespace diloco
