#include "coordinator/store/journal_format.h"

#include "absl/strings/str_cat.h"
#include "common/base/little_endian.h"
#include "common/base/logging.h"
#include "common/io/crc32c.h"

namespace diloco {
namespace {

constexpr absl::string_view kMagic = "DILOJRNL";
constexpr uint32_t kFormat = 2;
constexpr size_t kCommonHeaderBytes = 16;  // Of every format.
constexpr absl::string_view kHeadMagic = "DILOHEAD";
constexpr uint32_t kHeadFormat = 1;
constexpr size_t kHeadBytes = 20;

uint64_t Padded(uint64_t bytes) {
  return (bytes + kRecordAlign - 1) / kRecordAlign * kRecordAlign;
}

}  // namespace

std::string EncodeSegmentHeader(const SegmentHeader& header) {
  std::string bytes(kMagic);
  AppendLe<uint32_t>(&bytes, kFormat);
  AppendLe<uint32_t>(&bytes, Crc32c(bytes));
  AppendLe<uint64_t>(&bytes, header.first_sequence);
  AppendLe<uint32_t>(&bytes, header.number);
  AppendLe<uint32_t>(&bytes, header.chain);
  AppendLe<uint32_t>(&bytes, Crc32c(bytes));
  AppendLe<uint32_t>(&bytes, 0);
  return bytes;
}

absl::StatusOr<SegmentHeader> ParseSegmentHeader(absl::string_view file) {
  const auto too_short = [&file](size_t bytes) {
    return absl::DataLossError(absl::StrCat("it has only ", file.size(),
                                            " bytes, a journal has ", bytes,
                                            " or more"));
  };
  if (file.size() < kCommonHeaderBytes) return too_short(kCommonHeaderBytes);
  if (file.substr(0, kMagic.size()) != kMagic) {
    return absl::DataLossError(
        "it does not begin with \"DILOJRNL\", so it was overwritten or is not "
        "a journal");
  }
  if (LoadLe<uint32_t>(&file[12]) != Crc32c(file.substr(0, 12))) {
    return absl::DataLossError(
        "the checksum at offset 12 does not match the header");
  }
  const uint64_t format = LoadLe<uint32_t>(&file[8]);
  if (format != kFormat) {
    return absl::FailedPreconditionError(
        absl::StrCat("it has format ", format, ", this version knows format ",
                     kFormat, ": start the version that wrote it"));
  }
  if (file.size() < kSegmentHeaderBytes) return too_short(kSegmentHeaderBytes);
  if (LoadLe<uint32_t>(&file[32]) != Crc32c(file.substr(0, 32))) {
    return absl::DataLossError(
        "the checksum at offset 32 does not match the header");
  }
  return SegmentHeader{.number = LoadLe<uint32_t>(&file[24]),
                       .first_sequence = LoadLe<uint64_t>(&file[16]),
                       .chain = LoadLe<uint32_t>(&file[28])};
}

uint32_t AppendRecord(uint32_t type, uint64_t sequence,
                      absl::string_view payload, std::string* out) {
  DILOCO_CHECK(payload.size() <= kMaxRecordPayload) << payload.size();
  const size_t begin = out->size();
  AppendLe<uint32_t>(out, payload.size());
  AppendLe<uint32_t>(out, type);
  AppendLe<uint64_t>(out, sequence);
  const uint32_t head = Crc32c(absl::string_view(*out).substr(begin));
  const uint32_t crc = ExtendCrc32c(head, payload);
  AppendLe<uint32_t>(out, crc);
  out->append(payload.data(), payload.size());
  out->resize(begin + Padded(kRecordHeaderBytes + payload.size()), '\0');
  return crc;
}

std::optional<RecordView> ParseRecord(absl::string_view file, uint64_t offset) {
  if (offset + kRecordHeaderBytes > file.size()) return std::nullopt;
  const uint64_t bytes = LoadLe<uint32_t>(&file[offset]);
  RecordView record;
  record.end = offset + Padded(kRecordHeaderBytes + bytes);
  if (bytes > kMaxRecordPayload || record.end > file.size()) {
    return std::nullopt;
  }
  record.type = LoadLe<uint32_t>(&file[offset + 4]);
  record.sequence = LoadLe<uint64_t>(&file[offset + 8]);
  record.payload = file.substr(offset + kRecordHeaderBytes, bytes);
  record.crc = ExtendCrc32c(Crc32c(file.substr(offset, 16)), record.payload);
  if (LoadLe<uint32_t>(&file[offset + 16]) != record.crc) return std::nullopt;
  const uint64_t payload_end = offset + kRecordHeaderBytes + bytes;
  for (const char c : file.substr(payload_end, record.end - payload_end)) {
    if (c != '\0') return std::nullopt;
  }
  return record;
}

std::optional<uint64_t> FindRecordAfter(absl::string_view file, uint64_t offset,
                                        uint64_t sequence) {
  for (offset += kRecordAlign; offset + kRecordHeaderBytes <= file.size();
       offset += kRecordAlign) {
    // Cheap first, so that junk does not cost a checksum at each offset.
    const uint64_t found = LoadLe<uint64_t>(&file[offset + 8]);
    if (found <= sequence || found - sequence > file.size()) continue;
    if (ParseRecord(file, offset).has_value()) return offset;
  }
  return std::nullopt;
}

uint32_t ExtendChain(uint32_t chain, uint32_t crc) {
  std::string bytes;
  AppendLe<uint32_t>(&bytes, crc);
  return ExtendCrc32c(chain, bytes);
}

std::string EncodeJournalHead(uint32_t segment) {
  std::string bytes(kHeadMagic);
  AppendLe<uint32_t>(&bytes, kHeadFormat);
  AppendLe<uint32_t>(&bytes, segment);
  AppendLe<uint32_t>(&bytes, Crc32c(bytes));
  return bytes;
}

absl::StatusOr<uint32_t> ParseJournalHead(absl::string_view file) {
  const bool ours =
      file.size() >= kHeadBytes && file.substr(0, 8) == kHeadMagic;
  if (ours && LoadLe<uint32_t>(&file[8]) > kHeadFormat) {
    return absl::FailedPreconditionError(
        absl::StrCat("it has format ", LoadLe<uint32_t>(&file[8]),
                     ", this version knows format ", kHeadFormat,
                     ": start the version that wrote it"));
  }
  if (!ours || file.size() != kHeadBytes ||
      LoadLe<uint32_t>(&file[16]) != Crc32c(file.substr(0, 16))) {
    return absl::DataLossError(
        "it is damaged: restore it from a backup, or, when every segment is "
        "there, remove it");
  }
  return LoadLe<uint32_t>(&file[12]);
}

}  // namespace diloco
