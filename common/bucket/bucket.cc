#include "common/bucket/bucket.h"

#include "absl/strings/str_cat.h"
#include "common/base/concurrently.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

// The first race also opens the connections, so the later ones are closer.
constexpr int kProbeRaces = 3;
constexpr size_t kProbeRacers = 4;

absl::Status Unfit(const Bucket& bucket, absl::string_view why) {
  return absl::FailedPreconditionError(absl::StrCat(bucket.name(), " ", why));
}

absl::Status Overwrites(const Bucket& bucket, absl::string_view cause) {
  return Unfit(bucket,
               absl::StrCat("accepts a second create of an object (", cause,
                            "), so two coordinators could both lead; use a "
                            "store with conditional writes, and on Ceph a "
                            "bucket without versioning"));
}

// Says what the request was for, unless the store is merely down or full.
absl::Status IfRefused(const absl::Status& status, absl::string_view need) {
  return absl::IsUnavailable(status) || absl::IsResourceExhausted(status)
             ? status
             : WithContext(status, need);
}

absl::Status RaceCreates(Bucket& bucket, const std::string& key,
                         Threads* threads) {
  std::vector<absl::Status> results(kProbeRacers);
  Concurrently(threads, kProbeRacers, kProbeRacers, [&](size_t i) {
    results[i] = bucket.Create(key, absl::StrCat(i));
    return absl::OkStatus();
  }).IgnoreError();
  std::vector<std::string> winners;
  bool refused = false;
  absl::Status failure;
  for (size_t i = 0; i < kProbeRacers; ++i) {
    if (results[i].ok()) {
      winners.push_back(absl::StrCat(i));
    } else if (absl::IsAlreadyExists(results[i])) {
      refused = true;
    } else {
      // A store may throttle some of the writes to one key.
      if (!absl::IsUnavailable(results[i])) return results[i];
      failure = results[i];
    }
  }
  if (winners.size() < 2) {
    if (!refused) return failure;
    ASSIGN_OR_RETURN(const std::string content, bucket.Read(key));
    // The winner's reply may have been lost.
    if (winners.empty() || winners[0] == content) return absl::OkStatus();
  }
  return Overwrites(bucket, refused ? "its check of If-None-Match is not atomic"
                                    : "it ignores If-None-Match");
}

absl::Status TryWrites(Bucket& bucket, const std::string& prefix,
                       const Bucket::Page& keys, Threads* threads) {
  for (const std::string& key : keys)
    RETURN_IF_ERROR(RaceCreates(bucket, key, threads));
  absl::Status again = bucket.Create(keys[1], "late");
  if (again.ok()) return Overwrites(bucket, "it ignores If-None-Match");
  if (!absl::IsAlreadyExists(again)) return again;
  RETURN_IF_ERROR(IfRefused(bucket.Overwrite(keys[0], "new"),
                            "heartbeats need a PUT without a condition"));
  ASSIGN_OR_RETURN(const std::string content, bucket.Read(keys[0]));
  if (content != "new") {
    return Unfit(bucket,
                 "returns an object's old content, so a standby would miss "
                 "the leader's heartbeats; do not put a cache in front of it");
  }
  ASSIGN_OR_RETURN(const Bucket::Page listed, bucket.List(prefix, keys[0]));
  if (listed == Bucket::Page(keys.begin() + 1, keys.end()))
    return absl::OkStatus();
  return Unfit(bucket,
               "does not list an object that was just created, or ignores "
               "start-after; use a store with consistent listings");
}

}  // namespace

absl::StatusOr<Bucket::Page> Bucket::List(const std::string& prefix,
                                          const std::string& after) {
  Page all;
  RETURN_IF_ERROR(ForEachPage(prefix, after, [&all](const Page& page) {
    all.insert(all.end(), page.begin(), page.end());
    return absl::OkStatus();
  }));
  return all;
}

absl::Status Bucket::Probe(const RandomSource& random, Threads* threads) {
  const std::string prefix = absl::StrCat("probe/", ToHex(random(8)), ".");
  Page keys(kProbeRaces);
  for (int i = 0; i < kProbeRaces; ++i) keys[i] = absl::StrCat(prefix, i);
  absl::Status status = TryWrites(*this, prefix, keys, threads);
  if (!absl::IsUnavailable(status)) status.Update(Remove(keys));
  RETURN_IF_ERROR(status);
  const absl::Status missing = Read(keys[0]).status();
  if (absl::IsNotFound(missing)) return absl::OkStatus();
  if (missing.ok())
    return Unfit(*this, "still returns an object that was deleted");
  return IfRefused(missing,
                   "a missing object must be reported as NoSuchKey, which "
                   "needs ListBucket on the whole bucket");
}

}  // namespace diloco
