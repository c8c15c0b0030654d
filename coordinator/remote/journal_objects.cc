#include "coordinator/remote/journal_objects.h"

#include <algorithm>
#include <iterator>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/digest.h"
#include "coordinator/remote/sealed.h"
#include "diloco/v1/store.pb.h"

namespace diloco {
namespace {

absl::StatusOr<std::vector<ObjectRange>> ListRanges(Bucket& bucket,
                                                    const std::string& prefix,
                                                    const std::string& after) {
  ASSIGN_OR_RETURN(const Bucket::Page keys, bucket.List(prefix, after));
  std::vector<ObjectRange> ranges;
  for (const std::string& key : keys) {
    if (auto range = ObjectRange::Parse(key))
      ranges.push_back(*std::move(range));
  }
  return ranges;
}

// Returns how far the ranges reach from object 1 on without a gap.
uint64_t Reach(std::vector<ObjectRange> ranges) {
  std::ranges::sort(ranges, {}, &ObjectRange::first);
  uint64_t reach = 0;
  for (const ObjectRange& range : ranges) {
    if (range.first > reach + 1) break;
    reach = std::max(reach, range.last);
  }
  return reach;
}

absl::StatusOr<std::vector<std::string>> Unpack(const ObjectRange& range,
                                                const std::string& bytes,
                                                const std::string& name) {
  if (!range.key.starts_with(kPackObjects)) {
    RETURN_IF_ERROR(Unseal<v1::JournalGroup>(bytes, name).status());
    return std::vector<std::string>{bytes};
  }
  ASSIGN_OR_RETURN(auto pack, Unseal<v1::JournalPack>(bytes, name));
  if (std::cmp_not_equal(pack.objects_size(), range.size()))
    return absl::DataLossError(name + " holds other objects than it names");
  return std::vector<std::string>(
      std::make_move_iterator(pack.mutable_objects()->begin()),
      std::make_move_iterator(pack.mutable_objects()->end()));
}

}  // namespace

absl::StatusOr<v1::JournalGroup> DecodeGroup(const std::string& object,
                                             const std::string& name) {
  ASSIGN_OR_RETURN(auto group, Unseal<v1::JournalGroup>(object, name));
  if (group.format() >= 1 && group.format() <= kJournalGroupFormat)
    return group;
  return absl::FailedPreconditionError(
      name + " has a newer format; use a newer release");
}

bool IsClaim(const v1::JournalGroup& group) {
  return group.records().empty() && group.files().empty() && !group.released();
}

uint64_t JournalSurvey::Packed() const { return Reach(packs); }

uint64_t JournalSurvey::Last() const {
  return std::max(packs.empty() ? 0 : packs.back().last,
                  singles.empty() ? 0 : singles.back().last);
}

std::optional<uint64_t> JournalSurvey::Gap() const {
  std::vector<ObjectRange> all = packs;
  all.insert(all.end(), singles.begin(), singles.end());
  const uint64_t reach = Reach(all);
  if (reach < Last()) return reach + 1;
  return std::nullopt;
}

const ObjectRange* JournalSurvey::PackOf(uint64_t number) const {
  const ObjectRange* best = nullptr;
  for (const ObjectRange& pack : packs) {
    if (pack.Has(number)) best = &pack;
  }
  return best;
}

absl::StatusOr<std::vector<ObjectRange>> JournalObjects::ListPacks() const {
  return ListRanges(bucket_, kPackObjects, "");
}

absl::StatusOr<JournalSurvey> JournalObjects::Survey() const {
  // A listing is no snapshot, and the leader writes and packs meanwhile. A gap
  // therefore counts only when the next listing has it too.
  for (std::optional<uint64_t> gap;;) {
    JournalSurvey survey;
    ASSIGN_OR_RETURN(survey.packs, ListPacks());
    ASSIGN_OR_RETURN(
        survey.singles,
        ListRanges(bucket_, kJournalObjects, JournalObject(survey.Packed())));
    const std::optional<uint64_t> before = std::exchange(gap, survey.Gap());
    if (!gap.has_value() || gap == before) return survey;
  }
}

absl::Status JournalObjects::CheckNoGap(const JournalSurvey& survey) const {
  const std::optional<uint64_t> gap = survey.Gap();
  if (!gap.has_value()) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      bucket_.name(), "/", JournalObject(*gap),
      " is missing, and is in no pack, but the journal continues after it. "
      "Start a coordinator on the state.dir of the last leader, which puts it "
      "back, or restore it or its pack from the bucket's versions"));
}

absl::StatusOr<std::vector<std::string>> JournalObjects::Read(
    const ObjectRange& range, Source source) const {
  const std::string name = bucket_.name() + "/" + range.key;
  if (source == kCache) {
    auto cached = Unpack(
        range, ReadFile(fs_, JoinPath(cache_, range.key)).value_or(""), name);
    if (cached.ok()) return cached;
  }
  ASSIGN_OR_RETURN(const std::string bytes, bucket_.Read(range.key));
  auto objects = Unpack(range, bytes, name);
  if (objects.ok() && source == kCache) Cache(range.key, bytes);
  return objects;
}

// The file is not synced, because its seal shows whether it is whole.
void JournalObjects::Cache(const std::string& key,
                           const std::string& bytes) const {
  const std::string path = JoinPath(cache_, key);
  if (!fs_->Exists(DirName(path))) fs_->CreateDirs(DirName(path)).IgnoreError();
  const auto file = fs_->OpenForWrite(path);
  if (file.ok() && (*file)->WriteAt(0, bytes).ok())
    (*file)->Truncate(bytes.size()).IgnoreError();
}

absl::Status JournalObjects::Fetch(const ObjectRange& range) const {
  if (fs_->Exists(JoinPath(cache_, range.key))) return absl::OkStatus();
  return Read(range, kCache).status();
}

std::vector<ObjectRange> JournalObjects::ListCache() const {
  std::vector<ObjectRange> cached;
  for (const std::string prefix : {kPackObjects, kJournalObjects}) {
    const std::string dir =
        JoinPath(cache_, prefix.substr(0, prefix.find('/')));
    for (const std::string& name :
         fs_->List(dir).value_or(std::vector<std::string>())) {
      if (auto range = ObjectRange::Parse(prefix + name))
        cached.push_back(*std::move(range));
    }
  }
  std::ranges::stable_sort(cached, {}, &ObjectRange::first);
  return cached;
}

absl::StatusOr<bool> JournalObjects::PutBack(
    const ObjectRange& lost, const JournalSurvey& survey) const {
  const std::string bytes =
      ReadFile(fs_, JoinPath(cache_, lost.key)).value_or("");
  const auto objects = Unpack(lost, bytes, lost.key);
  if (!objects.ok()) return false;
  if (lost.first > 1) {
    // Another leader may have continued the journal from before the loss.
    const uint64_t number = lost.first - 1;
    const ObjectRange* const pack = survey.PackOf(number);
    const ObjectRange range = pack != nullptr ? *pack : SingleObject(number);
    const auto before = Read(range, kStore);
    if (absl::IsNotFound(before.status()) || absl::IsDataLoss(before.status()))
      return false;
    RETURN_IF_ERROR(before.status());
    ASSIGN_OR_RETURN(const v1::JournalGroup group,
                     DecodeGroup(objects->front(), lost.key));
    if (group.previous() != Sha256((*before)[number - range.first]).ToBytes()) {
      return absl::AbortedError(
          absl::StrCat(bucket_.name(),
                       " lost the end of its journal, and another "
                       "coordinator continued without it"));
    }
  }
  const absl::Status created = bucket_.Create(lost.key, bytes);
  if (absl::IsAlreadyExists(created)) return true;
  RETURN_IF_ERROR(created);
  DILOCO_LOG(WARNING) << "the store had lost a part of the journal, which was "
                         "put back from the cache object="
                      << bucket_.name() << "/" << lost.key;
  return true;
}

absl::StatusOr<JournalSurvey> JournalObjects::Repair() const {
  // The cache is listed first, so that it has no commit that is too new for the
  // survey.
  const std::vector<ObjectRange> cached = ListCache();
  ASSIGN_OR_RETURN(JournalSurvey survey, Survey());
  for (const ObjectRange& range : cached) {
    const ObjectRange* const pack = survey.PackOf(range.first);
    if (pack != nullptr && pack->Has(range.last)) {
      if (*pack != range)
        fs_->Remove(JoinPath(cache_, range.key)).IgnoreError();
    } else if (std::ranges::count(survey.singles, range) == 0) {
      ASSIGN_OR_RETURN(const bool changed, PutBack(range, survey));
      if (!changed) continue;
      ASSIGN_OR_RETURN(survey, Survey());
    }
  }
  return survey;
}

}  // namespace diloco
