#include "coordinator/remote/inventory.h"

#include <algorithm>
#include <cstdint>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/concurrently.h"
#include "common/base/status_macros.h"
#include "common/bucket/slices.h"
#include "coordinator/remote/object_names.h"

namespace diloco {
namespace {

bool IsAhead(const State& state, const std::string& key) {
  if (const auto upload = ParseUploadKey(key)) {
    return upload->first >= state.fragments.size() ||
           upload->second > state.fragments[upload->first].last_round;
  }
  const std::optional<VersionPart> part = VersionPart::Parse(key);
  // Version 0 is written before the journal's first record.
  if (!part.has_value() || part->version == 0) return false;
  if (part->fragment >= state.fragments.size()) return true;
  const FragmentState& fragment = state.fragments[part->fragment];
  return part->round > fragment.last_round ||
         (fragment.open.has_value() && part->round == fragment.open->round);
}

// Lists a fragment's keys from this version and this round on.
absl::StatusOr<Bucket::Page> ListFrom(Bucket& bucket, uint32_t fragment,
                                      uint64_t version, uint64_t round) {
  const std::pair<const char*, std::string> starts[] = {
      {kManifestObjects, VersionPrefix(kManifestObjects, fragment, version)},
      {kVersionObjects, VersionPrefix(kVersionObjects, fragment, version)},
      {kUploadObjects, RoundPrefix(fragment, round)}};
  Bucket::Page all;
  for (const auto& [kind, first] : starts) {
    ASSIGN_OR_RETURN(const Bucket::Page keys,
                     bucket.List(FragmentPrefix(kind, fragment), first));
    all.insert(all.end(), keys.begin(), keys.end());
  }
  return all;
}

absl::Status CheckNoneIsAhead(const Bucket& bucket, const State& state,
                              const Bucket::Page& keys) {
  for (const std::string& key : keys) {
    if (!IsAhead(state, key)) continue;
    return absl::DataLossError(absl::StrCat(
        DescribeObjectAhead(bucket, key),
        ". Start a coordinator on the last leader's state.dir, copy the "
        "whole run again into an empty prefix, or give up the later "
        "rounds with dilococtl rollback RUN_FILE --to ",
        state.newest.version));
  }
  return absl::OkStatus();
}

// The keys of one fragment, from the inputs of its last outer step on.
class NewestObjects {
 public:
  NewestObjects(const State& state, const VersionStore& versions,
                const Layout& layout, uint32_t fragment)
      : state_(state),
        versions_(versions),
        fragment_(fragment),
        slices_(SliceCount(layout.fragments[fragment].elements)),
        newest_(state.fragments[fragment].version),
        round_(versions.Version(fragment, newest_).round.value_or(0)) {}

  absl::StatusOr<Bucket::Page> List(Bucket& bucket) {
    ASSIGN_OR_RETURN(Bucket::Page keys,
                     ListFrom(bucket, fragment_,
                              std::max<uint64_t>(newest_, 1) - 1, round_));
    keys_.insert(keys.begin(), keys.end());
    return keys;
  }

  // Returns the name of an object that the next outer step cannot do without.
  std::optional<std::string> FirstMissing() const {
    if (auto slice = MissingOfSnapshot(newest_); slice && !CanRepeatLastStep())
      return slice;
    const FragmentState& fragment = state_.fragments[fragment_];
    if (fragment.folding.has_value()) {
      if (auto slice = MissingOfRound(*fragment.folding)) return slice;
    }
    if (!fragment.open.has_value()) return std::nullopt;
    for (const auto& [worker, update] : fragment.open->committed) {
      if (auto slice = MissingOfUpdate(fragment.open->round, worker,
                                       update.value.digest))
        return slice;
    }
    return std::nullopt;
  }

 private:
  // Any attempt of a slice counts.
  std::optional<std::string> MissingSlice(const std::string& directory) const {
    for (size_t i = 0; i < slices_; ++i) {
      std::string key = SliceObject(directory, i, 0);
      const std::string stem = key.substr(0, key.size() - 1);
      const auto found = keys_.lower_bound(stem);
      if (found == keys_.end() || !found->starts_with(stem)) return key;
    }
    return std::nullopt;
  }

  std::optional<std::string> MissingOfSnapshot(uint64_t version) const {
    VersionPart part = {
        fragment_, version,
        versions_.Version(fragment_, version).round.value_or(0)};
    for (const std::string& key : keys_) {
      const std::optional<VersionPart> found = VersionPart::Parse(key);
      if (version == 0 && found.has_value() && found->version == 0)
        part.round = std::max(part.round, found->round);
    }
    if (auto slice = MissingSlice(part.Directory())) return slice;
    part.kind = VersionPart::kState;
    return MissingSlice(part.Directory());
  }

  std::optional<std::string> MissingOfUpdate(uint64_t round,
                                             const std::string& worker,
                                             const Digest& digest) const {
    const std::string name = UploadName(fragment_, round, worker, digest);
    if (!keys_.contains(name + kManifestSuffix)) return name + kManifestSuffix;
    // The directory of the slices is named after another digest of the update.
    const std::string stem = name.substr(0, name.rfind('.') + 1);
    for (auto key = keys_.lower_bound(stem);
         key != keys_.end() && key->starts_with(stem); ++key) {
      if (key->rfind('/') == name.size() &&
          !MissingSlice(key->substr(0, name.size())))
        return std::nullopt;
    }
    return stem + "*";
  }

  std::optional<std::string> MissingOfRound(const RoundClosed& closed) const {
    for (const RoundMember& member : closed.members) {
      if (auto slice =
              MissingOfUpdate(closed.round, member.worker, member.digest))
        return slice;
    }
    return std::nullopt;
  }

  // A leader computes a lost slice of the newest version again.
  bool CanRepeatLastStep() const {
    const std::optional<RoundClosed> closed =
        versions_.Round(fragment_, round_).closed;
    return newest_ > 0 && closed.has_value() && !MissingOfRound(*closed) &&
           !MissingOfSnapshot(newest_ - 1);
  }

  const State& state_;
  const VersionStore& versions_;
  const uint32_t fragment_;
  const size_t slices_;
  const uint64_t newest_;
  const uint64_t round_;  // The one that made the newest version.
  std::set<std::string> keys_;
};

absl::Status CheckHoldsNoRounds(Bucket& bucket) {
  ASSIGN_OR_RETURN(const Bucket::Page ahead, ListObjectsAhead(bucket, State()));
  if (ahead.empty()) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      bucket.name(), "/", ahead[0],
      " is there, but the journal of its run is not; put the journal back, or "
      "give store.url an empty prefix for a new run or for dilococtl restore"));
}

}  // namespace

absl::StatusOr<Bucket::Page> ListObjectsAhead(Bucket& bucket,
                                              const State& state) {
  Bucket::Page ahead;
  for (const char* kind : {kManifestObjects, kVersionObjects, kUploadObjects}) {
    RETURN_IF_ERROR(bucket.ForEachPage(kind, "", [&](const Bucket::Page& page) {
      for (const std::string& key : page) {
        if (IsAhead(state, key)) ahead.push_back(key);
      }
      return absl::OkStatus();
    }));
  }
  return ahead;
}

std::string DescribeObjectAhead(const Bucket& bucket, const std::string& key) {
  return absl::StrCat(
      "the journal has lost its end, as in a copy of a live bucket: it does "
      "not know of ",
      bucket.name(), "/", key);
}

absl::Status CheckRestoreFinished(Bucket& bucket) {
  const absl::Status mark = bucket.Read(kRestoreObject).status();
  if (absl::IsNotFound(mark)) return absl::OkStatus();
  RETURN_IF_ERROR(mark);
  return absl::FailedPreconditionError(
      bucket.name() +
      " holds an unfinished restore; wait for it, or run the same dilococtl "
      "restore again");
}

absl::Status CheckNothingAhead(Bucket& bucket, const State& state,
                               Threads* threads) {
  if (state.fragments.empty()) return CheckHoldsNoRounds(bucket);
  const auto check = [&](size_t f) -> absl::Status {
    const FragmentState& fragment = state.fragments[f];
    ASSIGN_OR_RETURN(const Bucket::Page keys,
                     ListFrom(bucket, static_cast<uint32_t>(f),
                              fragment.version, fragment.last_round));
    return CheckNoneIsAhead(bucket, state, keys);
  };
  return Concurrently(threads, state.fragments.size(), kParallelObjects, check);
}

absl::Status CheckRunCanContinue(Bucket& bucket, const State& state,
                                 const VersionStore& versions,
                                 const Layout& layout, Threads* threads) {
  RETURN_IF_ERROR(CheckRestoreFinished(bucket));
  const size_t count = state.fragments.size();
  if (count == 0) return CheckHoldsNoRounds(bucket);
  std::vector<Bucket::Page> listed(count);
  std::vector<std::optional<std::string>> missing(count);
  RETURN_IF_ERROR(
      Concurrently(threads, count, kParallelObjects, [&](size_t fragment) {
        NewestObjects objects(state, versions, layout,
                              static_cast<uint32_t>(fragment));
        ASSIGN_OR_RETURN(listed[fragment], objects.List(bucket));
        missing[fragment] = objects.FirstMissing();
        return absl::OkStatus();
      }));
  for (const std::optional<std::string>& key : missing) {
    if (!key.has_value()) continue;
    return absl::DataLossError(absl::StrCat(
        bucket.name(), "/", *key,
        " is missing, and the run cannot continue without it; put it back, or "
        "run dilococtl rollback to the version that dilococtl verify names"));
  }
  for (const Bucket::Page& keys : listed)
    RETURN_IF_ERROR(CheckNoneIsAhead(bucket, state, keys));
  return absl::OkStatus();
}

}  // namespace diloco
