#include "coordinator/remote/object_names.h"

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "common/base/ids.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr const char* kPartNames[] = {"theta", "state", "change"};
// Release 0.3.0 named a pack of this many objects after the last one alone.
constexpr uint64_t kOldPackSize = 128;

// Consumes `before` and the digits that follow it.
template <typename Number>
bool ConsumeNumber(absl::string_view& text, absl::string_view before,
                   Number& number) {
  if (!absl::ConsumePrefix(&text, before)) return false;
  const absl::string_view digits =
      text.substr(0, text.find_first_not_of("0123456789"));
  text.remove_prefix(digits.size());
  return absl::SimpleAtoi(digits, &number);
}

std::string NameOfPart(const char* kind, const VersionPart& part) {
  return absl::StrFormat("%s%06d/%s",
                         VersionPrefix(kind, part.fragment, part.version),
                         part.round, kPartNames[part.kind]);
}

}  // namespace

std::string JournalObject(uint64_t number) {
  return absl::StrFormat("%s%012d", kJournalObjects, number);
}

std::string PackObject(uint64_t first, uint64_t last) {
  return absl::StrFormat("%s%012d-%012d", kPackObjects, last, first);
}

std::optional<ObjectRange> ObjectRange::Parse(const std::string& key) {
  ObjectRange range = {key};
  absl::string_view rest = key;
  if (ConsumeNumber(rest, kJournalObjects, range.last)) {
    range.first = range.last;
  } else if (ConsumeNumber(rest, kPackObjects, range.last)) {
    range.first = range.last - (kOldPackSize - 1);
    if (!rest.empty() && !ConsumeNumber(rest, "-", range.first))
      return std::nullopt;
  }
  if (!rest.empty() || range.first == 0 || range.first > range.last)
    return std::nullopt;
  return range;
}

std::string CopyObject(absl::string_view sha256, uint64_t serial) {
  const std::string key = kCopyObjects + ToHex(sha256);
  return serial == 0 ? key : absl::StrFormat("%s.%d", key, serial);
}

std::optional<uint64_t> SerialOfCopy(absl::string_view key) {
  constexpr size_t kHexDigits = 2 * sizeof(Digest);
  if (!absl::ConsumePrefix(&key, kCopyObjects) || key.size() < kHexDigits)
    return std::nullopt;
  key.remove_prefix(kHexDigits);
  uint64_t serial = 0;
  if (key.empty() || (ConsumeNumber(key, ".", serial) && key.empty()))
    return serial;
  return std::nullopt;
}

std::string FragmentPrefix(const char* kind, uint32_t fragment) {
  return absl::StrFormat("%sf%02d/", kind, fragment);
}

std::string VersionPrefix(const char* kind, uint32_t fragment,
                          uint64_t version) {
  return absl::StrFormat("%sv%06d-", FragmentPrefix(kind, fragment), version);
}

std::string RoundPrefix(uint32_t fragment, uint64_t round) {
  return absl::StrFormat("%sr%06d/", FragmentPrefix(kUploadObjects, fragment),
                         round);
}

std::string UploadName(uint32_t fragment, uint64_t round,
                       const std::string& worker, const Digest& digest) {
  return absl::StrFormat("%s%s.%s", RoundPrefix(fragment, round), worker,
                         digest.ToHex().substr(0, 16));
}

std::optional<std::pair<uint32_t, uint64_t>> ParseUploadKey(
    absl::string_view key) {
  std::pair<uint32_t, uint64_t> found;
  if (absl::ConsumePrefix(&key, kUploadObjects) &&
      ConsumeNumber(key, "f", found.first) &&
      ConsumeNumber(key, "/r", found.second) && absl::StartsWith(key, "/"))
    return found;
  return std::nullopt;
}

std::string SliceObject(const std::string& directory, size_t index,
                        uint32_t attempt) {
  return absl::StrFormat("%s/%05d.%d", directory, index, attempt);
}

std::optional<std::pair<size_t, uint32_t>> ParseSliceKey(
    absl::string_view key) {
  key = absl::ClippedSubstr(key, key.rfind('/'));
  std::pair<size_t, uint32_t> found;
  if (ConsumeNumber(key, "/", found.first) &&
      ConsumeNumber(key, ".", found.second) && key.empty())
    return found;
  return std::nullopt;
}

std::string VersionPart::Directory() const {
  return NameOfPart(kVersionObjects, *this);
}

std::string VersionPart::ManifestKey() const {
  return NameOfPart(kManifestObjects, *this);
}

std::string VersionPart::LocalName() const {
  return VersionFileName(fragment, version,
                         kind == kChange  ? kBlobSuffix
                         : kind == kTheta ? kThetaSuffix
                                          : kMomentumSuffix);
}

std::optional<VersionPart> VersionPart::Parse(absl::string_view key) {
  VersionPart part;
  if (!(absl::ConsumePrefix(&key, kManifestObjects) ||
        absl::ConsumePrefix(&key, kVersionObjects)) ||
      !ConsumeNumber(key, "f", part.fragment) ||
      !ConsumeNumber(key, "/v", part.version) ||
      !ConsumeNumber(key, "-", part.round) || !absl::ConsumePrefix(&key, "/")) {
    return std::nullopt;
  }
  for (const Kind kind : {kTheta, kState, kChange}) {
    part.kind = kind;
    if (key.substr(0, key.find('/')) == kPartNames[kind]) return part;
  }
  return std::nullopt;
}

}  // namespace diloco
