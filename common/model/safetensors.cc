#include "common/model/safetensors.h"

#include <algorithm>
#include <cmath>
#include <nlohmann/json.hpp>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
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

Codec CodecOf(WeightType type) {
  switch (type) {
    case WeightType::kFp32:
      return Codec::kFp32;
    case WeightType::kBf16:
      return Codec::kBf16;
    case WeightType::kFp16:
      return Codec::kFp16;
  }
  return Codec::kFp32;
}

const char* DtypeOf(WeightType type) {
  switch (type) {
    case WeightType::kFp32:
      return "F32";
    case WeightType::kBf16:
      return "BF16";
    case WeightType::kFp16:
      return "F16";
  }
  return "F32";
}

absl::Status CheckRange(const SafetensorsTensor& tensor, WeightType type) {
  if (type != WeightType::kFp16) return absl::OkStatus();
  constexpr float kBeyond = 65520;  // Rounds to infinity, and so does more.
  for (const float value : tensor.values) {
    if (std::abs(value) < kBeyond) continue;
    return absl::InvalidArgumentError(
        absl::StrCat("tensor \"", Printable(tensor.name), "\" has the value ",
                     value, ", which fp16 cannot hold: write bf16 or fp32"));
  }
  return absl::OkStatus();
}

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

const char* WeightTypeName(WeightType type) { return CodecName(CodecOf(type)); }

uint64_t BytesOf(WeightType type) { return EncodedBytes(CodecOf(type), 1); }

absl::Status WriteSafetensors(FileSystem* fs, const std::string& path,
                              std::vector<SafetensorsTensor> tensors,
                              WeightType type,
                              const std::atomic<bool>* cancel) {
  for (SafetensorsTensor& tensor : tensors) {
    if (tensor.dtype.empty()) tensor.dtype = DtypeOf(type);
  }
  // With the widest types first, every tensor is aligned.
  std::ranges::sort(tensors, {}, [](const SafetensorsTensor& tensor) {
    return std::pair(-int64_t{SafetensorsDtypeBits(tensor.dtype)},
                     std::string_view(tensor.name));
  });
  const Codec codec = CodecOf(type);
  std::string header = R"({"__metadata__":{"format":"pt"})";
  uint64_t end = 0;
  for (const SafetensorsTensor& tensor : tensors) {
    RETURN_IF_ERROR(CheckRange(tensor, type));
    const uint64_t begin = end;
    end += EncodedBytes(codec, tensor.values.size()) + tensor.bytes.size();
    absl::StrAppend(&header, ",", nlohmann::json(tensor.name).dump(),
                    R"(:{"dtype":")", tensor.dtype, R"(","shape":[)",
                    absl::StrJoin(tensor.shape, ","), R"(],"data_offsets":[)",
                    begin, ",", end, "]}");
  }
  header += '}';
  // Aligns the data for readers that map the file.
  while (header.size() % 8 != 0) header += ' ';

  std::string prefix;
  AppendLe<uint64_t>(&prefix, header.size());
  prefix += header;
  ASSIGN_OR_RETURN(const std::unique_ptr<WritableFile> file,
                   fs->OpenForWrite(path));
  RETURN_IF_ERROR(file->Truncate(0));
  RETURN_IF_ERROR(file->Reserve(prefix.size() + end));
  RETURN_IF_ERROR(file->WriteAt(0, prefix));
  uint64_t offset = prefix.size();
  std::vector<char> buffer;
  for (const SafetensorsTensor& tensor : tensors) {
    if (!tensor.bytes.empty())
      RETURN_IF_ERROR(file->WriteAt(offset, tensor.bytes));
    offset += tensor.bytes.size();
    absl::Span<const float> values = tensor.values;
    while (!values.empty()) {
      if (cancel != nullptr && *cancel) {
        return absl::CancelledError(
            absl::StrCat(path, ": writing was stopped"));
      }
      const size_t count = std::min(values.size(), kChunkElements);
      buffer.resize(EncodedBytes(codec, count));
      Encode(codec, values.first(count), absl::MakeSpan(buffer));
      RETURN_IF_ERROR(file->WriteAt(
          offset, absl::string_view(buffer.data(), buffer.size())));
      offset += buffer.size();
      values.remove_prefix(count);
    }
  }
  return file->Sync();
}

}  // namespace diloco
