// The objects that hold a run's journal, in the store and in the cache. A
// commit is first a single object, and later part of a pack. The cache has a
// copy of what this machine wrote or followed, from which a lost object is put
// back.
#ifndef COORDINATOR_REMOTE_JOURNAL_OBJECTS_H_
#define COORDINATOR_REMOTE_JOURNAL_OBJECTS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/bucket/bucket.h"
#include "common/io/file_system.h"
#include "coordinator/remote/object_names.h"

namespace diloco {

namespace v1 {
class JournalGroup;
}  // namespace v1

// Releases that write format 1 would not notice that an object was deleted, so
// they must not follow a journal that has format 2.
inline constexpr uint32_t kJournalGroupFormat = 2;

// Returns DATA_LOSS for a damaged object, and FAILED_PRECONDITION for a newer
// format. `name` is for the error.
absl::StatusOr<v1::JournalGroup> DecodeGroup(const std::string& object,
                                             const std::string& name);
// A claim is the object by which a process became the leader.
bool IsClaim(const v1::JournalGroup& group);

// What a listing has found of the journal.
struct JournalSurvey {
  // The packs and the single objects, each sorted by their last object.
  std::vector<ObjectRange> packs, singles;

  // Packs hold all objects up to the one that this returns.
  uint64_t Packed() const;
  uint64_t Last() const;
  // Returns the first object that is missing although a later one is there.
  std::optional<uint64_t> Gap() const;
  // Returns the pack that has `number` and reaches furthest, or null.
  const ObjectRange* PackOf(uint64_t number) const;
};

// Thread-safe. A cache that cannot be read or written is no error.
class JournalObjects {
 public:
  enum Source {
    kStore,
    // The cache is tried first, and gets what was read from the store.
    kCache,
  };

  JournalObjects(Bucket& bucket, FileSystem* fs, const std::string& state_dir)
      : bucket_(bucket), fs_(fs), cache_(JoinPath(state_dir, "objects")) {}

  Bucket& bucket() const { return bucket_; }

  absl::StatusOr<std::vector<ObjectRange>> ListPacks() const;
  // Lists the packs, and the single objects that follow them.
  absl::StatusOr<JournalSurvey> Survey() const;
  // Returns DATA_LOSS that names the object if the survey has a gap.
  absl::Status CheckNoGap(const JournalSurvey& survey) const;

  // Returns the objects that a single object or a pack holds. The errors
  // include NOT_FOUND, and DATA_LOSS for damage.
  absl::StatusOr<std::vector<std::string>> Read(const ObjectRange& range,
                                                Source source) const;

  void Cache(const std::string& key, const std::string& bytes) const;
  // Copies a single object or a pack into the cache, unless it is there.
  absl::Status Fetch(const ObjectRange& range) const;
  // Writes again what the cache has and the store has lost, and drops from the
  // cache what a pack has replaced. Returns the survey after that, or
  // ABORTED if the store has gone on without what it lost.
  absl::StatusOr<JournalSurvey> Repair() const;

 private:
  std::vector<ObjectRange> ListCache() const;
  // Returns whether the store has changed.
  absl::StatusOr<bool> PutBack(const ObjectRange& lost,
                               const JournalSurvey& survey) const;

  Bucket& bucket_;
  FileSystem* const fs_;
  const std::string cache_;
};

// The range of one single object.
inline ObjectRange SingleObject(uint64_t number) {
  return {JournalObject(number), number, number};
}

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_JOURNAL_OBJECTS_H_
