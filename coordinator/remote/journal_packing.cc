#include "coordinator/remote/journal_packing.h"

#include <deque>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "common/base/status_macros.h"
#include "common/io/digest.h"
#include "coordinator/remote/sealed.h"
#include "diloco/v1/store.pb.h"

namespace diloco {
namespace {

// A pack is held in memory and sent in one request.
constexpr uint64_t kFullPackBytes = 16 << 20;
constexpr uint64_t kMostNewObjects = 4096;

// The objects of a pack that is being put together.
struct PackDraft {
  uint64_t first = 0;
  std::deque<std::string> objects = {};
  uint64_t bytes = 0;

  uint64_t last() const { return first + objects.size() - 1; }
};

absl::StatusOr<PackDraft> DraftOfSingles(const JournalObjects& objects,
                                         const JournalSurvey& survey,
                                         uint64_t size) {
  PackDraft draft = {survey.Packed() + 1};
  for (uint64_t number = draft.first;
       number + kUnpackedObjects <= size && survey.PackOf(number) == nullptr &&
       draft.objects.size() < kMostNewObjects && draft.bytes < kFullPackBytes;
       ++number) {
    ASSIGN_OR_RETURN(
        auto read, objects.Read(SingleObject(number), JournalObjects::kCache));
    draft.bytes += read[0].size();
    draft.objects.push_back(std::move(read[0]));
  }
  return draft;
}

absl::Status AbsorbOlderPacks(const JournalObjects& objects,
                              const JournalSurvey& survey, PackDraft& draft) {
  while (draft.bytes < kFullPackBytes) {
    const ObjectRange* const pack = survey.PackOf(draft.first - 1);
    if (pack == nullptr || pack->size() > draft.objects.size()) break;
    auto older = objects.Read(*pack, JournalObjects::kCache);
    // A damaged pack is reported by the readers that need it.
    if (absl::IsDataLoss(older.status())) break;
    RETURN_IF_ERROR(older.status());
    for (; draft.first > pack->first; --draft.first) {
      std::string& object = (*older)[draft.first - 1 - pack->first];
      draft.bytes += object.size();
      draft.objects.push_front(std::move(object));
    }
  }
  return absl::OkStatus();
}

// Returns the keys of the draft's objects that are no claims. It also checks
// their chain, because the pack will be their only copy.
absl::StatusOr<std::set<std::string>> DeletableKeys(const PackDraft& draft) {
  std::set<std::string> keys;
  for (size_t i = 0; i < draft.objects.size(); ++i) {
    const std::string key = JournalObject(draft.first + i);
    ASSIGN_OR_RETURN(const auto group, DecodeGroup(draft.objects[i], key));
    if (i > 0 && group.previous() != Sha256(draft.objects[i - 1]).ToBytes())
      return absl::DataLossError(key +
                                 " does not continue the object before it");
    if (!IsClaim(group)) keys.insert(key);
  }
  return keys;
}

}  // namespace

absl::StatusOr<NewPack> WritePack(const JournalObjects& objects,
                                  const JournalSurvey& survey, uint64_t size) {
  ASSIGN_OR_RETURN(PackDraft draft, DraftOfSingles(objects, survey, size));
  const NewPack made = {draft.last(), draft.bytes};
  RETURN_IF_ERROR(AbsorbOlderPacks(objects, survey, draft));
  ASSIGN_OR_RETURN(const std::set<std::string> deletable, DeletableKeys(draft));
  v1::JournalPack pack;
  for (std::string& object : draft.objects) pack.add_objects(std::move(object));
  const std::string key = PackObject(draft.first, made.last);
  const std::string bytes = Seal(pack);
  Bucket& bucket = objects.bucket();
  RETURN_IF_ERROR(bucket.CreateOrCompare(key, bytes));
  ASSIGN_OR_RETURN(const std::string stored, bucket.Read(key));
  if (stored != bytes) {
    RETURN_IF_ERROR(bucket.Remove({key}));
    return absl::InternalError(key + " was damaged on its way to the store");
  }
  objects.Cache(key, bytes);

  RETURN_IF_ERROR(bucket.ForEachPage(kJournalObjects,
                                     JournalObject(draft.first - 1),
                                     [&](const Bucket::Page& page) {
                                       Bucket::Page packed;
                                       for (const std::string& single : page) {
                                         if (deletable.contains(single))
                                           packed.push_back(single);
                                       }
                                       return bucket.Remove(packed);
                                     }));
  Bucket::Page absorbed;
  for (const ObjectRange& older : survey.packs) {
    if (older.first >= draft.first && older.last < made.last)
      absorbed.push_back(older.key);
  }
  RETURN_IF_ERROR(bucket.Remove(absorbed));
  return made;
}

}  // namespace diloco
