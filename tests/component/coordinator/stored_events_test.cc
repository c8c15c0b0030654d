#include "coordinator/runtime/stored_events.h"

#include "coordinator/store/state_dir.h"
#include "tests/component/coordinator/test_run.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("readers at different places get the journal's events") {
  TestRun run(2);
  run.options.journal_segment_bytes = GENERATE(1, 1 << 20);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  for (uint64_t version = 1; version <= 2; ++version) {
    run.DeliverAll();
    REQUIRE(run.AwaitVersion(version).ok());
  }
  const std::vector<EventReport> live = run.Events();
  const CoordinatorOptions& options = run.coordinator->options();
  const size_t count = live.size() - 1;
  StoredEvents stored;
  for (size_t i = 0; i < count; ++i) {
    for (const size_t after : {count - 1 - i, i}) {
      std::vector<EventReport> page;
      for (size_t call = 0; call < count && page.empty(); ++call)
        page = stored.Read(options, after, count + 1).value();
      CHECK(page.at(0).sequence == after + 1);
      CHECK(page.back().sequence <= count);
      CHECK(page[0].fact.index() == live[after].fact.index());
      CHECK(page[0].status.value_or(StatusReport()).train_tokens ==
            live[after].status.value_or(StatusReport()).train_tokens);
    }
  }
  const std::string first = JoinPath(options.state_dir, SegmentName(1));
  REQUIRE(WriteFileAtomic(&run.fs, first, "damaged").ok());
  CHECK_FALSE(StoredEvents().Read(options, 0, count).ok());
}

}  // namespace
}  // namespace diloco
