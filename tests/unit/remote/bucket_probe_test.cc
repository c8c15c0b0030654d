// The probe of a store at a coordinator's start, and the trial of a site.

#include <atomic>
#include <string>

#include "common/base/ids.h"
#include "common/bucket/store_trial.h"
#include "tests/support/catch.h"
#include "tests/support/memory_bucket.h"

namespace diloco {
namespace {

TEST_CASE("the probe refuses a store that overwrites, and leaves nothing") {
  StoredObjects objects;
  std::atomic<int> requests = 0;
  MemoryBucket bucket(objects, [&](MemoryBucket::Stage stage, const auto&) {
    requests += stage != MemoryBucket::kWritten;
    return absl::OkStatus();
  });
  CHECK(bucket.Probe(RandomBytes).ok());
  CHECK(requests <= 21);
  objects.overwrites = true;
  CHECK_THAT(bucket.Probe(RandomBytes).ToString(),
             Catch::Contains("accepts a second create"));
  CHECK(objects.by_key.empty());
}

TEST_CASE("the probe refuses a store that checks first and writes later") {
  StoredObjects objects;
  objects.overwrites = true;
  Mutex mu;
  CondVar arrived;
  int waiting = 0;
  // The first two creates both find the key free. All later ones are refused.
  MemoryBucket bucket(objects, [&](MemoryBucket::Stage stage, const auto&) {
    if (stage != MemoryBucket::kWrite) return absl::OkStatus();
    MutexLock lock(&mu);
    if (waiting == 2) return absl::AlreadyExistsError("exists");
    ++waiting;
    arrived.SignalAll();
    while (waiting < 2) arrived.Wait(&mu);
    return absl::OkStatus();
  });
  CHECK_THAT(bucket.Probe(RandomBytes).ToString(),
             Catch::Contains("not atomic"));
}

TEST_CASE("the probe fails with whichever request the store refuses") {
  const absl::Status refusal = GENERATE(absl::PermissionDeniedError("denied"),
                                        absl::ResourceExhaustedError("full"));
  for (int refused = 0; refused < 21; ++refused) {
    StoredObjects objects;
    std::atomic<int> requests = 0;
    MemoryBucket bucket(objects, [&](MemoryBucket::Stage stage, const auto&) {
      return stage != MemoryBucket::kWritten && requests++ == refused
                 ? refusal
                 : absl::OkStatus();
    });
    CHECK(bucket.Probe(RandomBytes).code() == refusal.code());
  }
}

TEST_CASE("a trial checks what it downloads, and adds only one object") {
  StoredObjects objects;
  MemoryBucket bucket(objects);
  objects.by_key["slice"] = "bytes";
  const StoreTrial trial = {
      {"slice", 5, BlockDigest("bytes")}, bucket.CreateUrl("trial", 9), 9};
  CHECK(TryDownload(bucket, trial).ok());
  CHECK(TryUpload(bucket, trial).value().has_value());
  CHECK(!TryUpload(bucket, trial).value().has_value());
  objects.by_key["slice"] = "login";
  CHECK(absl::IsDataLoss(TryDownload(bucket, trial).status()));
}

}  // namespace
}  // namespace diloco
