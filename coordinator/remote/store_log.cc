#include "coordinator/remote/store_log.h"

#include <cstddef>
#include <utility>

#include "common/base/status_macros.h"
#include "common/io/digest.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/remote/sealed.h"

namespace diloco {
namespace {

void NoteCopy(const v1::StoredCopy& copy, v1::JournalPoint& point) {
  for (v1::StoredCopy& known : *point.mutable_files()) {
    if (known.path() != copy.path()) continue;
    known = copy;
    return;
  }
  *point.add_files() = copy;
}

bool HoldsClaim(const std::string& object) {
  const auto group = DecodeGroup(object, "");
  return group.ok() && IsClaim(*group);
}

}  // namespace

void StoreLog::Advance(const v1::JournalGroup& group,
                       const std::string& object) {
  end_.set_objects(end_.objects() + 1);
  end_.set_last(Sha256(object).ToBytes());
  end_.set_records(end_.records() + group.records_size());
  end_.set_writer(group.writer());
  end_.set_released(group.released());
  if (IsClaim(group)) end_.set_takeover_ms(group.takeover_ms());
  for (const v1::StoredCopy& copy : group.files()) NoteCopy(copy, end_);
}

absl::StatusOr<std::vector<std::string>> StoreLog::ReadPacked(
    uint64_t next) const {
  const ObjectRange* const pack = listed_.PackOf(next);
  if (pack == nullptr) return absl::NotFoundError("no pack has the object");
  ASSIGN_OR_RETURN(std::vector<std::string> objects,
                   objects_.Read(*pack, source_));
  objects.erase(objects.begin(),
                objects.begin() + static_cast<ptrdiff_t>(next - pack->first));
  return objects;
}

absl::StatusOr<std::vector<std::string>> StoreLog::ReadFrom(uint64_t next,
                                                            bool quick) {
  while (true) {
    auto packed = ReadPacked(next);
    if (!absl::IsNotFound(packed.status()) &&
        !absl::IsDataLoss(packed.status()))
      return packed;
    // Release 0.3.0 kept the single objects, which stand in for a damaged pack.
    auto single = objects_.Read(SingleObject(next), source_);
    if (!absl::IsNotFound(single.status())) RETURN_IF_ERROR(single.status());
    // A claim is void if a pack has another object of that number.
    if (single.ok() ? !HoldsClaim(single->front()) : quick)
      return single.value_or(std::vector<std::string>());
    ASSIGN_OR_RETURN(std::vector<ObjectRange> packs, objects_.ListPacks());
    const bool changed = packs != listed_.packs;
    listed_.packs = std::move(packs);
    if (changed && listed_.PackOf(next) != nullptr) continue;
    if (!single.ok() && absl::IsDataLoss(packed.status())) return packed;
    return single.value_or(std::vector<std::string>());
  }
}

absl::StatusOr<std::vector<v1::JournalGroup>> StoreLog::ReadMore(bool quick) {
  uint64_t number = size() + 1;
  ASSIGN_OR_RETURN(const std::vector<std::string> objects,
                   ReadFrom(number, quick));
  std::vector<v1::JournalGroup> groups;
  std::string previous = end().last();
  for (const std::string& object : objects) {
    const std::string key = JournalObject(number++);
    const std::string name = objects_.bucket().name() + "/" + key;
    ASSIGN_OR_RETURN(groups.emplace_back(), DecodeGroup(object, name));
    if (groups.back().previous() !=
        std::exchange(previous, Sha256(object).ToBytes()))
      return absl::DataLossError(name +
                                 " does not continue the object before it");
    if (objects.size() == 1) objects_.Cache(key, object);
  }
  MutexLock lock(&mu_);
  for (size_t i = 0; i < groups.size(); ++i) Advance(groups[i], objects[i]);
  return groups;
}

absl::StatusOr<std::vector<v1::JournalGroup>> StoreLog::ReadNext() {
  auto groups = ReadMore();
  if (!groups.ok() || !groups->empty()) return groups;
  return absl::DataLossError(objects_.bucket().name() + "/" +
                             JournalObject(size() + 1) + " is missing");
}

absl::StatusOr<bool> StoreLog::HasEnd() {
  const v1::JournalPoint point = end();
  ASSIGN_OR_RETURN(const std::vector<std::string> objects,
                   ReadFrom(point.objects(), /*quick=*/false));
  return !objects.empty() && Sha256(objects[0]).ToBytes() == point.last();
}

void StoreLog::Add(v1::JournalGroup group) {
  group.set_format(kJournalGroupFormat);
  MutexLock lock(&mu_);
  queued_.push_back(std::move(group));
}

void StoreLog::DropQueued() {
  MutexLock lock(&mu_);
  queued_.clear();
}

absl::Status StoreLog::WriteFirstQueued() {
  Bucket& bucket = objects_.bucket();
  std::string key, object;
  bool claim = false;
  {
    MutexLock lock(&mu_);
    key = JournalObject(end_.objects() + 1);
    queued_.front().set_previous(end_.last());
    object = Seal(queued_.front());
    claim = IsClaim(queued_.front());
  }
  const absl::Status created = bucket.CreateOrCompare(key, object);
  if (absl::IsDataLoss(created)) return TakenOver(bucket);
  RETURN_IF_ERROR(created);
  if (claim) {
    ASSIGN_OR_RETURN(const Bucket::Page later,
                     bucket.List(kJournalObjects, key));
    if (!later.empty()) return TakenOver(bucket);
  }
  objects_.Cache(key, object);
  MutexLock lock(&mu_);
  Advance(queued_.front(), object);
  queued_.pop_front();
  return absl::OkStatus();
}

absl::Status StoreLog::Flush() {
  {
    MutexLock lock(&mu_);
    while (writing_) idle_.Wait(&mu_);
    writing_ = true;
  }
  for (absl::Status status;; status = WriteFirstQueued()) {
    MutexLock lock(&mu_);
    if (status.ok() && !queued_.empty()) continue;
    writing_ = false;
    idle_.SignalAll();
    return status;
  }
}

absl::StatusOr<bool> StoreLog::IsOvertaken() {
  Bucket& bucket = objects_.bucket();
  const uint64_t known = size();
  ASSIGN_OR_RETURN(const Bucket::Page later,
                   bucket.List(kJournalObjects, JournalObject(known)));
  if (later.empty()) return false;
  std::string own;
  {
    MutexLock lock(&mu_);
    if (end_.objects() != known) return false;
    if (queued_.empty() || later.back() != JournalObject(known + 1))
      return true;
    own = Seal(queued_.front());
  }
  // This process may have written the next object, and not have had the reply.
  ASSIGN_OR_RETURN(const std::string next, bucket.Read(later.back()));
  return next != own;
}

absl::Status StoreLog::CheckNoGap() {
  ASSIGN_OR_RETURN(const JournalSurvey survey, objects_.Survey());
  return objects_.CheckNoGap(survey);
}

v1::JournalPoint StoreLog::end() const {
  MutexLock lock(&mu_);
  return end_;
}

uint64_t StoreLog::size() const {
  MutexLock lock(&mu_);
  return end_.objects();
}

}  // namespace diloco
