#include "coordinator/api/slot_queue.h"

#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

struct SlotQueueFixture : Executor {
  absl::Status Run(std::function<void()> task) override {
    task();
    return absl::OkStatus();
  }

  void Ask(const std::string& name, uint32_t fragment, bool late = false) {
    const auto begin = [this, late] {
      BeginOutcome outcome;
      outcome.queued = free == 0;
      if (outcome.queued) return outcome;
      if (late) outcome.kind = UploadVerdict::Kind::kLate;
      if (!late) --free;
      return outcome;
    };
    const auto answer =
        [this, name](const absl::StatusOr<BeginOutcome>& outcome, bool waited) {
          answers.push_back(absl::StrCat(name, waited ? " waited" : "",
                                         outcome->queued ? " in vain" : ""));
        };
    REQUIRE(
        queue->Add({fragment, clock.Now() + absl::Seconds(3), begin, answer})
            .ok());
  }
  void Free() {
    ++free;
    queue->SlotFreed();
  }

  ManualClock clock;
  std::shared_ptr<SlotQueue> queue = std::make_shared<SlotQueue>(this, &clock);
  int free = 1;
  std::vector<std::string> answers;
};

TEST_CASE_METHOD(
    SlotQueueFixture,
    "a freed slot goes to the lowest fragment, then to the first caller") {
  Ask("a", 1);
  Ask("b", 1);
  Ask("c", 0);
  Ask("d", 0);
  Free();
  Free();
  CHECK(answers == std::vector<std::string>{"a", "c waited", "d waited"});
  queue->Expire();
  CHECK(answers.size() == 3);
  clock.Advance(absl::Seconds(3));
  queue->Expire();
  CHECK(answers.back() == "b waited in vain");
}

TEST_CASE_METHOD(SlotQueueFixture,
                 "a caller that no longer needs its slot passes it on") {
  Ask("a", 0);
  Ask("b", 0, /*late=*/true);
  Ask("c", 0);
  Free();
  CHECK(answers == std::vector<std::string>{"a", "b waited", "c waited"});
}

}  // namespace
}  // namespace diloco
