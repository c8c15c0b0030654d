#include "coordinator/remote/download_holds.h"

namespace diloco {
namespace {

// A worker that is alive reaches a new leader within this time.
constexpr absl::Duration kInheritedHold = absl::Minutes(2);

std::vector<uint64_t> VersionsOfExport(
    const std::vector<DownloadHolds::Steps>& files) {
  std::vector<uint64_t> versions;
  versions.reserve(files.size());
  for (const DownloadHolds::Steps& steps : files)
    versions.push_back(steps.back().version);
  return versions;
}

void AddHeld(const DownloadHolds::Steps& steps, HeldVersions& held) {
  for (const VersionStore::Step& step : steps)
    (step.image ? held.snapshots : held.changes).insert(step.version);
}

}  // namespace

void DownloadHolds::Resolved(const std::string& worker, uint32_t fragment,
                             const Steps& steps) {
  MutexLock lock(&mu_);
  workers_.erase({fragment, worker});
  if (steps.empty()) return;
  workers_[{fragment, worker}] = {steps.back().version, steps,
                                  clock_->Now() + longest_silence_};
}

void DownloadHolds::Inherit(const std::string& worker, uint32_t fragment,
                            uint64_t newest) {
  MutexLock lock(&mu_);
  workers_[{fragment, worker}] = {newest, {}, clock_->Now() + kInheritedHold};
}

void DownloadHolds::Heard(const std::string& worker, const WindowReport& copy) {
  MutexLock lock(&mu_);
  const auto hold = workers_.find({copy.fragment, worker});
  if (hold == workers_.end()) return;
  hold->second.until = clock_->Now() + longest_silence_;
  // A worker whose copy is damaged may still report it while it fetches that
  // version's snapshot.
  const Steps& steps = hold->second.steps;
  const bool snapshot = !steps.empty() && steps.back().image;
  if (copy.digest.has_value() && copy.version >= hold->second.version &&
      !(snapshot && copy.version == hold->second.version &&
        *copy.digest != steps.back().result_digest))
    workers_.erase(hold);
}

void DownloadHolds::BeginExport(const std::vector<Steps>& files) {
  MutexLock lock(&mu_);
  ExportHold& hold = exports_[VersionsOfExport(files)];
  hold = {files, hold.readers + 1, clock_->Now() + longest_silence_};
}

void DownloadHolds::EndExport(const std::vector<Steps>& files) {
  MutexLock lock(&mu_);
  const auto hold = exports_.find(VersionsOfExport(files));
  if (hold != exports_.end() && --hold->second.readers == 0)
    exports_.erase(hold);
}

void DownloadHolds::HeardOfExport(const Digest& digest) {
  MutexLock lock(&mu_);
  for (auto& [versions, hold] : exports_) {
    for (const Steps& steps : hold.files) {
      if (steps.front().digest == digest)
        hold.until = clock_->Now() + longest_silence_;
    }
  }
}

HeldVersions DownloadHolds::Held(uint32_t fragment) {
  const auto expired = [now = clock_->Now()](const auto& hold) {
    return hold.second.until <= now;
  };
  MutexLock lock(&mu_);
  std::erase_if(workers_, expired);
  std::erase_if(exports_, expired);
  HeldVersions held;
  for (const auto& [reader, hold] : workers_) {
    if (reader.first != fragment) continue;
    if (hold.steps.empty()) held.all_up_to = hold.version;
    AddHeld(hold.steps, held);
  }
  for (const auto& [versions, hold] : exports_)
    AddHeld(hold.files[fragment], held);
  return held;
}

}  // namespace diloco
