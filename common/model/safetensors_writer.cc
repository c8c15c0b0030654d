// Writes safetensors files, for safetensors.h and checkpoint_layout.h. It holds
// the values of at most one tensor, and a window of a mapped model.
#include <algorithm>
#include <cmath>
#include <nlohmann/json.hpp>
#include <string_view>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/little_endian.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/checkpoint_layout.h"
#include "common/model/safetensors.h"
#include "common/tensor/codec.h"

namespace diloco {
namespace {

constexpr size_t kValuesInAWrite = 1 << 18;
constexpr size_t kValuesInAWindow = 8 << 20;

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

absl::Status CheckFitsType(const std::string& name,
                           absl::Span<const float> values, WeightType type) {
  if (type != WeightType::kFp16) return absl::OkStatus();
  constexpr float kBeyond = 65520;  // This and more round to infinity.
  for (const float value : values) {
    if (std::abs(value) < kBeyond) continue;
    return absl::InvalidArgumentError(
        absl::StrCat("tensor \"", Printable(name), "\" has the value ", value,
                     ", which fp16 cannot hold: write bf16 or fp32"));
  }
  return absl::OkStatus();
}

struct StoredTensor {
  const ExportTensor* planned = nullptr;
  WeightType type = WeightType::kFp32;  // Integers do not use it.
  std::string dtype;
};

// With the widest types first, every tensor is aligned.
std::vector<StoredTensor> InOrderOfFile(std::span<const ExportTensor> tensors,
                                        WeightType type) {
  std::vector<StoredTensor> stored;
  stored.reserve(tensors.size());
  for (const ExportTensor& planned : tensors) {
    const WeightType own = planned.keeps_fp32 ? WeightType::kFp32 : type;
    const std::string& dtype = planned.tensor.dtype;
    stored.push_back(
        {&planned, own, dtype.empty() ? std::string(DtypeOf(own)) : dtype});
  }
  std::ranges::sort(stored, {}, [](const StoredTensor& each) {
    return std::pair(-int64_t{SafetensorsDtypeBits(each.dtype)},
                     std::string_view(each.planned->tensor.name));
  });
  return stored;
}

}  // namespace

const char* WeightTypeName(WeightType type) { return CodecName(CodecOf(type)); }

uint64_t BytesOf(WeightType type) { return EncodedBytes(CodecOf(type), 1); }

absl::Status WriteExportTensors(FileSystem* fs, const std::string& path,
                                std::span<const ExportTensor> tensors,
                                WeightType type,
                                const std::atomic<bool>* cancel,
                                ReadableFile* mapped) {
  const std::vector<StoredTensor> stored = InOrderOfFile(tensors, type);
  std::string header = R"({"__metadata__":{"format":"pt"})";
  uint64_t end = 0;
  for (const StoredTensor& each : stored) {
    const SafetensorsTensor& tensor = each.planned->tensor;
    const uint64_t begin = end;
    end += each.planned->Bytes(type);
    absl::StrAppend(&header, ",", nlohmann::json(tensor.name).dump(),
                    R"(:{"dtype":")", each.dtype, R"(","shape":[)",
                    absl::StrJoin(tensor.shape, ","), R"(],"data_offsets":[)",
                    begin, ",", end, "]}");
  }
  header += '}';
  // The padding aligns the data for readers that map the file.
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
  std::vector<float> assembled;
  std::vector<char> buffer;
  size_t in_window = 0;
  for (const StoredTensor& each : stored) {
    const SafetensorsTensor& tensor = each.planned->tensor;
    if (!tensor.bytes.empty())
      RETURN_IF_ERROR(file->WriteAt(offset, tensor.bytes));
    offset += tensor.bytes.size();
    const Codec codec = CodecOf(each.type);
    absl::Span<const float> values = each.planned->Assemble(assembled);
    while (!values.empty()) {
      if (cancel != nullptr && *cancel) {
        return absl::CancelledError(
            absl::StrCat(path, ": writing was stopped"));
      }
      const size_t count = std::min(values.size(), kValuesInAWrite);
      RETURN_IF_ERROR(
          CheckFitsType(tensor.name, values.first(count), each.type));
      buffer.resize(EncodedBytes(codec, count));
      Encode(codec, values.first(count), absl::MakeSpan(buffer));
      RETURN_IF_ERROR(file->WriteAt(
          offset, absl::string_view(buffer.data(), buffer.size())));
      offset += buffer.size();
      values.remove_prefix(count);
      in_window += count;
      if (mapped == nullptr || in_window < kValuesInAWindow) continue;
      mapped->ReleaseMapped();
      in_window = 0;
    }
  }
  if (mapped != nullptr) mapped->ReleaseMapped();
  return file->Sync();
}

absl::Status WriteSafetensors(FileSystem* fs, const std::string& path,
                              std::vector<SafetensorsTensor> tensors,
                              WeightType type,
                              const std::atomic<bool>* cancel) {
  std::vector<ExportTensor> planned(tensors.size());
  for (size_t i = 0; i < tensors.size(); ++i)
    planned[i].tensor = std::move(tensors[i]);
  return WriteExportTensors(fs, path, planned, type, cancel);
}

}  // namespace diloco
