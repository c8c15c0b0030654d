#include "coordinator/api/worker_features.h"

#include "absl/strings/match.h"
#include "common/wire/message_codec.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE(
    "a worker that would not flatten is refused only by runs that ask for it") {
  v1::JoinRequest older, today;
  older.mutable_protocol()->add_features("eval");
  ToWire(OurProtocol(), today.mutable_protocol());
  RunSettings settings;
  settings.stagger = false;
  settings.train.coupled_head = true;
  CHECK(CheckWorkerFeatures(settings, older).ok());
  settings.flatten = true;
  CHECK(CheckWorkerFeatures(settings, today).ok());
  const absl::Status refusal = CheckWorkerFeatures(settings, older);
  CHECK(absl::IsFailedPrecondition(refusal));
  CHECK(absl::StrContains(refusal.message(), "sync.flatten"));
}

TEST_CASE("a worker that does not know the inner optimiser is refused") {
  v1::JoinRequest older, today;
  older.mutable_protocol()->add_features(kFlattenFeature);
  ToWire(OurProtocol(), today.mutable_protocol());
  RunSettings settings;
  CHECK(CheckWorkerFeatures(settings, older).ok());
  settings.train.optimizer = FindInnerOptimizer("muon");
  CHECK(CheckWorkerFeatures(settings, today).ok());
  const absl::Status refusal = CheckWorkerFeatures(settings, older);
  CHECK(absl::IsFailedPrecondition(refusal));
  CHECK(absl::StrContains(refusal.message(), "train.optimizer.name: muon"));
}

TEST_CASE("a worker that has int4 but not int2 is refused with the reason") {
  RunSettings settings;
  settings.codec_up = Codec::kInt2;
  v1::JoinRequest join;
  join.mutable_protocol()->add_features("int4");
  CHECK(absl::StrContains(CheckWorkerFeatures(settings, join).message(),
                          "the codec int2"));
  join.mutable_protocol()->add_features("int2");
  CHECK(CheckWorkerFeatures(settings, join).ok());
}

TEST_CASE("a worker that cannot decode int4 is refused before it joins") {
  v1::JoinRequest today;
  ToWire(OurProtocol(), today.mutable_protocol());
  RunSettings settings;
  settings.codec_down = Codec::kInt4;
  CHECK(CheckWorkerFeatures(settings, today).ok());
  CHECK(absl::StrContains(
      CheckWorkerFeatures(settings, v1::JoinRequest()).message(), "int4"));
}

TEST_CASE("a store run refuses a worker that cannot use the store") {
  v1::JoinRequest older, today;
  older.mutable_protocol()->add_features("eval");
  ToWire(OurProtocol(), today.mutable_protocol());
  CHECK(CheckWorkerUsesStore(today).ok());
  const absl::Status refusal = CheckWorkerUsesStore(older);
  CHECK(absl::IsFailedPrecondition(refusal));
  CHECK(absl::StrContains(refusal.message(), "store.url"));
}

TEST_CASE("reported weights need a worker that knows of them") {
  v1::JoinRequest today;
  ToWire(OurProtocol(), today.mutable_protocol());
  CHECK(CheckWorkerReportsWeight(today).ok());
  CHECK(absl::IsFailedPrecondition(CheckWorkerReportsWeight({})));
}

TEST_CASE("a worker of release 0.1.0 is stopped in a run with coupled_head") {
  RunSettings settings;
  settings.train.coupled_head = true;
  v1::ProgressReport heartbeat;
  CHECK(CheckWorkerFeatures(settings, heartbeat).ok());
  heartbeat.set_grad_norm(1);
  CHECK(CheckWorkerFeatures(RunSettings(), heartbeat).ok());
  CHECK(absl::IsFailedPrecondition(CheckWorkerFeatures(settings, heartbeat)));
  heartbeat.set_device_memory_total_bytes(1 << 30);
  CHECK(CheckWorkerFeatures(settings, heartbeat).ok());
}

}  // namespace
}  // namespace diloco
