// What keeps memory and control traffic bounded, and slow starts visible.
#include "absl/time/clock.h"
#include "common/base/cause.h"
#include "common/rpc/holding_server.h"
#include "coordinator/runtime/view_changes.h"
#include "coordinator/service/download_budget.h"
#include "tests/component/service/service_fixture.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("stalled downloads share a budget and starve nobody") {
  DownloadBudget budget;
  int64_t held = 0;
  for (int i = 0; i < 256; ++i) held += budget.Take(1 << 20);
  CHECK(held <= 24 << 20);
  CHECK(budget.Take(1 << 20) > 0);
  budget.GiveBack(held);
  CHECK(budget.Take(1 << 20) == 1 << 20);
}

TEST_CASE("an update wakes only its sender, and a version wakes everyone") {
  ViewChanges changes;
  State state;
  UpdateCommitted update;
  update.worker = "a";
  state.revision = 5;
  changes.Note(state, update);
  CHECK(changes.IsStale(state, "a", 4));
  CHECK_FALSE(changes.IsStale(state, "b", 4));
  state.revision = 6;
  changes.Note(state, VersionPublished());
  CHECK(changes.IsStale(state, "b", 4));
  CHECK_FALSE(changes.IsStale(state, "a", 6));
}

TEST_CASE("a worker is told that the coordinator is recovering") {
  ServiceFixture fixture;
  const std::string address =
      absl::StrCat("127.0.0.1:", fixture.server->port());
  fixture.server->Shutdown(absl::ZeroDuration());
  const HoldingServer holding(address, absl::ZeroDuration());
  absl::Status answer;
  for (int i = 0; i < 3000 && CauseOf(answer) != Cause::kRecovering; ++i) {
    absl::SleepFor(absl::Milliseconds(20));
    answer = fixture.Join().status();
  }
  CHECK(absl::IsUnavailable(answer));
  CHECK(CauseOf(answer) == Cause::kRecovering);
  CHECK(Has(answer.message(), "is recovering its run"));
}

}  // namespace

}  // namespace diloco
