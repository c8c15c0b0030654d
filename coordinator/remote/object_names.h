// The keys of a run's objects. docs/formats.md and README.md list them.
#ifndef COORDINATOR_REMOTE_OBJECT_NAMES_H_
#define COORDINATOR_REMOTE_OBJECT_NAMES_H_

#include <compare>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/string_view.h"
#include "common/io/digest.h"

namespace diloco {

inline constexpr char kLeaderObject[] = "leader";
inline constexpr char kStandbyObject[] = "standby";
inline constexpr char kSummaryObject[] = "summary";
inline constexpr char kJournalObjects[] = "journal/";
inline constexpr char kPackObjects[] = "packs/";
inline constexpr char kCopyObjects[] = "files/";
inline constexpr char kManifestObjects[] = "manifests/";
inline constexpr char kVersionObjects[] = "versions/";
inline constexpr char kUploadObjects[] = "uploads/";
inline constexpr char kPrunedObjects[] = "pruned/";
// A marker that exists from the start of a restore until its end.
inline constexpr char kRestoreObject[] = "restoring";

std::string JournalObject(uint64_t number);
// A pack's key sorts after those of the packs that it replaces.
std::string PackObject(uint64_t first, uint64_t last);

// The numbers of the journal's objects that one key holds.
struct ObjectRange {
  std::string key;
  uint64_t first = 0, last = 0;

  // Takes a key below kJournalObjects or kPackObjects.
  static std::optional<ObjectRange> Parse(const std::string& key);

  uint64_t size() const { return last - first + 1; }
  bool Has(uint64_t number) const { return first <= number && number <= last; }
  bool operator==(const ObjectRange&) const = default;
};

// Release 0.3.0 wrote keys without a serial number, which 0 stands for.
std::string CopyObject(absl::string_view sha256, uint64_t serial);
std::optional<uint64_t> SerialOfCopy(absl::string_view key);

// The next three functions return how the keys of a fragment, of a version and
// of a round's uploads begin. `kind` is kManifestObjects, kVersionObjects or,
// for a fragment, kUploadObjects.
std::string FragmentPrefix(const char* kind, uint32_t fragment);
std::string VersionPrefix(const char* kind, uint32_t fragment,
                          uint64_t version);
std::string RoundPrefix(uint32_t fragment, uint64_t round);

inline constexpr char kManifestSuffix[] = ".manifest";
// The directory of an update's slices, or with that suffix its manifest.
std::string UploadName(uint32_t fragment, uint64_t round,
                       const std::string& worker, const Digest& digest);
// Returns the fragment and the round of a key below kUploadObjects.
std::optional<std::pair<uint32_t, uint64_t>> ParseUploadKey(
    absl::string_view key);

// A slice that was damaged is sent again as another attempt, because no object
// is ever replaced.
std::string SliceObject(const std::string& directory, size_t index,
                        uint32_t attempt);
// Returns the index and the attempt.
std::optional<std::pair<size_t, uint32_t>> ParseSliceKey(absl::string_view key);

// One file of one version.
struct VersionPart {
  enum Kind { kTheta, kState, kChange };

  uint32_t fragment = 0;
  uint64_t version = 0;
  // A rollback reuses versions, but never rounds. Version 0 has the number of
  // its creator's claim instead. Of several, the highest counts.
  uint64_t round = 0;
  Kind kind = kTheta;

  std::string Directory() const;
  std::string ManifestKey() const;
  // Returns the file's name in a state directory, which holds the manifest
  // instead.
  std::string LocalName() const;

  // Parses a key below kManifestObjects or kVersionObjects.
  static std::optional<VersionPart> Parse(absl::string_view key);

  auto operator<=>(const VersionPart&) const = default;
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_OBJECT_NAMES_H_
