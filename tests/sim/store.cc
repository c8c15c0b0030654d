#include "tests/sim/store.h"

#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/remote/manifest_cache.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/remote/retention.h"
#include "coordinator/remote/run_task.h"
#include "coordinator/remote/sliced_snapshot.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/remote/task_queue.h"
#include "coordinator/store/journal_summary.h"
#include "tests/support/fault_file_system.h"

namespace diloco::sim {

void SimStore::Candidate::Kill() {
  access->alive = false;
  if (leadership != nullptr) leadership->Stop();
}

SimStore::SimStore(FiberWorld* world, uint64_t seed,
                   std::function<std::shared_ptr<Server>()> server)
    : world_(world), server_(std::move(server)), stream_(seed, "store") {
  for (uint64_t left = stream_.Below(4); left > 0; --left) {
    aggregators_.push_back(Connect());
    world_->Spawn(group_, [this, left, access = aggregators_.back()] {
      Aggregate(absl::StrCat("aggregator-", left), *access);
    });
  }
}

SimStore::~SimStore() {
  for (const auto& access : aggregators_) access->alive = false;
  for (const auto& tool : tools_) tool->Kill();
  world_->End(group_);
}

void SimStore::RunTool(const RandomSource& random,
                       std::function<void(Mirror&, Leadership&)> command) {
  const auto tool = tools_.emplace_back(std::make_shared<Candidate>());
  tool->access = Connect();
  world_->Spawn(group_, [this, tool, random, command = std::move(command)] {
    if (!tool->access->alive) return;
    FaultFileSystem disk;
    tool->mirror = *Mirror::Open({.bucket = tool->access->bucket.get(),
                                  .location = {},
                                  .dir = "mirror",
                                  .run = "",
                                  .fs = &disk,
                                  .clock = world_,
                                  .threads = world_,
                                  .random_bytes = random});
    tool->leadership = std::make_unique<Leadership>(*tool->mirror);
    command(*tool->mirror, *tool->leadership);
    std::exchange(tool->leadership, nullptr).reset();
    tool->mirror.reset();
  });
}

std::shared_ptr<SimStore::Access> SimStore::Connect() {
  auto access = std::make_shared<Access>();
  access->bucket = std::make_unique<MemoryBucket>(
      objects_, [this, own = access.get()](MemoryBucket::Stage stage,
                                           const std::string& key) {
        return Pass(*own, stage, key);
      });
  return access;
}

absl::Status SimStore::Pass(Access& access, MemoryBucket::Stage stage,
                            const std::string& key) {
  const bool written = stage == MemoryBucket::kWritten;
  if (written && key.starts_with(kUploadObjects) &&
      ParseSliceKey(key).has_value() && std::exchange(damage_slice_, false)) {
    objects_.by_key[key].back() ^= 1;
  }
  // Nothing could compute version 0 again.
  if (written && next_slice_ != kStays && key.starts_with(kVersionObjects) &&
      VersionPart::Parse(key).value_or(VersionPart()).version > 0) {
    objects_.by_key[key].back() ^= 1;
    if (std::exchange(next_slice_, kStays) == kVanishes)
      objects_.by_key.erase(key);
    struck_directories_.insert(DirName(key));
  }
  const auto ended = [&] {
    return !access.alive || world_->ended(world_->current_group());
  };
  if (!ended())
    world_->Sleep(
        stream_.Between(absl::Milliseconds(5), absl::Milliseconds(40)));
  while (!ended() && world_->Now() < access.frozen_until)
    world_->Sleep(absl::Seconds(1));
  if (ended()) return absl::UnavailableError("the process has ended");
  if (access.cut_off) return absl::UnavailableError("no route to the store");
  if (world_->Now() < down_until_ ||
      (world_->Now() < throttled_until_ && stream_.Chance(0.4)))
    return absl::UnavailableError("the store answered HTTP 503 SlowDown");
  if (stage == MemoryBucket::kWrite && world_->Now() < full_until_)
    return absl::ResourceExhaustedError("the bucket is full");
  if (!written || lose_reply_.empty() || !key.starts_with(lose_reply_))
    return absl::OkStatus();
  lose_reply_.clear();
  return absl::UnavailableError("the reply was lost");
}

void SimStore::Aggregate(const std::string& name, Access& access) {
  std::optional<v1::TaskResult> result;
  while (access.alive) {
    world_->Sleep(absl::Milliseconds(10));
    auto answer = std::make_shared<AwaitedAnswer>(world_);
    if (const std::shared_ptr<Server> server = server_()) {
      TaskQueue& tasks = *server->coordinator->tasks();
      if (result.has_value()) tasks.Finish(name, *result);
      tasks.Take({name, false, [answer](const std::optional<v1::Task>& task) {
                    answer->Set(task.has_value() ? task->SerializeAsString()
                                                 : "");
                    return true;
                  }});
    }
    result.reset();
    const auto reply = answer->Await({.deadline = absl::Seconds(7)});
    v1::Task task;
    if (reply.ok() && !reply->empty() && task.ParseFromString(*reply))
      result = RunTask(task, {access.bucket.get(), world_});
  }
}

std::string SimStore::LoseJournalObject(const Fault& fault, FileSystem* cache,
                                        const std::string& state_dir) {
  if (IsJournalObjectLost()) return "";
  std::vector<std::string> cached;
  for (const auto& [key, bytes] : objects_.by_key) {
    if (ObjectRange::Parse(key).has_value() &&
        ReadFile(cache, JoinPath(state_dir, "objects/" + key)).value_or("") ==
            bytes)
      cached.push_back(key);
  }
  if (cached.empty()) return "";
  // The newest ones are lost most often, and packs sort last.
  lost_key_ =
      cached[cached.size() - 1 -
             (fault.power_cut ? fault.n % 3 : fault.keep) % cached.size()];
  lost_bytes_ = std::move(objects_.by_key.extract(lost_key_).mapped());
  return lost_key_;
}

bool SimStore::IsJournalObjectLost() {
  const std::optional<ObjectRange> lost = ObjectRange::Parse(lost_key_);
  if (!lost.has_value()) return false;
  for (const auto& [key, bytes] : objects_.by_key) {
    const std::optional<ObjectRange> range = ObjectRange::Parse(key);
    if (range.has_value() && range->Has(lost->first) && range->Has(lost->last))
      lost_key_.clear();
  }
  return !lost_key_.empty();
}

void SimStore::RestoreJournalObject() {
  if (IsJournalObjectLost())
    objects_.by_key[std::exchange(lost_key_, "")] = lost_bytes_;
}

absl::Status SimStore::ScanJournal(const Journal::Visitor& visit) {
  MemoryBucket bucket(objects_);
  FaultFileSystem no_cache;
  const JournalObjects journal(bucket, &no_cache, "state");
  StoreLog log(journal, world_, {});
  RETURN_IF_ERROR(log.CheckNoGap());
  for (uint64_t sequence = 0;;) {
    ASSIGN_OR_RETURN(const auto groups, log.ReadMore());
    if (groups.empty()) return absl::OkStatus();
    for (const v1::JournalGroup& group : groups) {
      for (const v1::JournalGroup::Entry& record : group.records())
        RETURN_IF_ERROR(visit({record.type(), ++sequence, record.payload()}));
    }
  }
}

absl::Status SimStore::CheckVersions(FileSystem* fs, const std::string& dir) {
  ASSIGN_OR_RETURN(const JournalSummary journal,
                   SummariseWholeJournal(fs, dir));
  VersionStore versions;
  for (const Fact& fact : journal.facts) versions.Learn(fact);
  MemoryBucket bucket(objects_);
  ManifestCache manifests(bucket, versions, world_, fs, dir, /*elements=*/{});
  for (uint32_t f = 0; f < journal.state.fragments.size(); ++f) {
    const uint64_t newest = journal.state.fragments[f].version;
    for (const KeptModel& kept : journal.state.kept.Promised()) {
      const uint64_t version = kept.model.fragments[f];
      const VersionEntry entry = versions.Version(f, version);
      const VersionPart part = {f, version, entry.round.value_or(0)};
      if (entry.theta_image.bytes == 0)
        return absl::NotFoundError("kept " + kept.Describe() + " is gone");
      if (version == newest && struck_directories_.contains(part.Directory()))
        continue;
      ASSIGN_OR_RETURN(const SliceManifest manifest,
                       manifests.ReadFromStore(part));
      ASSIGN_OR_RETURN(const Digest digest,
                       DigestOfSlicedTheta(bucket, manifest));
      if (digest != entry.digest)
        return absl::DataLossError("kept " + kept.Describe() + " has changed");
    }
    for (const VersionPart& part : RetainedParts(versions, f)) {
      // No outer step has read these back, so their loss may go unnoticed.
      if ((part.kind == VersionPart::kChange || part.version == newest) &&
          struck_directories_.contains(part.Directory()))
        continue;
      ASSIGN_OR_RETURN(const SliceManifest manifest,
                       manifests.ReadFromStore(part));
      for (size_t i = 0; i < manifest.slices.size(); ++i)
        RETURN_IF_ERROR(
            FetchSlice(bucket, manifest.Link(bucket, i), nullptr).status());
    }
  }
  return absl::OkStatus();
}

void SimStore::Strike(const Fault& fault) {
  const Instant until = world_->Now() + fault.lasts;
  if (fault.kind == FaultKind::kStoreDown)
    down_until_ = std::max(down_until_, until);
  if (fault.kind == FaultKind::kStoreThrottles) throttled_until_ = until;
  if (fault.kind == FaultKind::kDamagedSlice) damage_slice_ = true;
  if (fault.kind == FaultKind::kBucketFull)
    full_until_ = std::max(full_until_, until);
  if (fault.kind == FaultKind::kLostSlice)
    next_slice_ = fault.power_cut ? kVanishes : kRots;
  if (fault.kind == FaultKind::kLostManifest) {
    const Bucket::Page keys =
        MemoryBucket(objects_).List(kManifestObjects).value();
    if (!keys.empty()) objects_.by_key.erase(keys[stream_.Below(keys.size())]);
  }
  if (fault.kind == FaultKind::kLostStoreReply) {
    constexpr const char* kPrefixes[] = {kJournalObjects, kJournalObjects,
                                         kJournalObjects, kUploadObjects,
                                         kVersionObjects, kManifestObjects};
    lose_reply_ = kPrefixes[fault.n % std::size(kPrefixes)];
  }
  if (fault.kind == FaultKind::kSlowAggregator && !aggregators_.empty())
    aggregators_[fault.n % aggregators_.size()]->frozen_until =
        until + fault.lasts;
}

}  // namespace diloco::sim
