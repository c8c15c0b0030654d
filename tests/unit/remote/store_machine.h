// Coordinators' machines that share a store in memory, with only a journal.
#ifndef TESTS_UNIT_REMOTE_STORE_MACHINE_H_
#define TESTS_UNIT_REMOTE_STORE_MACHINE_H_

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "common/base/status_macros.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/remote/object_names.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"
#include "tests/support/memory_bucket.h"

namespace diloco {

// The machine's clock advances an hour with each poll. By default that is the
// time of a takeover, and no second heartbeat is due in real time.
struct StoreMachine {
  using Failure = std::function<absl::Status(MemoryBucket::Stage)>;

  explicit StoreMachine(StoredObjects& objects, std::string run = "run")
      : bucket(objects,
               [this](MemoryBucket::Stage stage, const std::string& key) {
                 return OnRequest(stage, key);
               }),
        run(std::move(run)) {}
  ~StoreMachine() { Stop(); }

  absl::Status Open() {
    Stop();
    MirrorOptions options = {&bucket, {}, "state", run, 4096, &fs, &clock};
    options.location.takeover_after = takeover_after;
    options.of_coordinator = true;
    options.identify_lock = [this](const std::string&) {
      return absl::StrCat(absl::Hex(&fs));
    };
    ASSIGN_OR_RETURN(mirror, Mirror::Open(std::move(options)));
    leadership = std::make_unique<Leadership>(*mirror);
    return absl::OkStatus();
  }

  absl::Status Lead() {
    RETURN_IF_ERROR(Open());
    const auto while_waiting = [this](bool) {
      ++looks;
      clock.Advance(absl::Hours(1));
      if (on_look) on_look();
      return absl::OkStatus();
    };
    RETURN_IF_ERROR(leadership->Acquire(
        {.while_waiting = while_waiting, .could_serve = could_serve}));
    payloads.clear();
    ASSIGN_OR_RETURN(journal, Journal::Open(
                                  &fs, "state",
                                  [this](const Journal::Record& record) {
                                    payloads.emplace_back(record.payload);
                                    return absl::OkStatus();
                                  },
                                  4096));
    journal = leadership->Replicate(std::move(journal));
    return absl::OkStatus();
  }

  absl::Status Commit(const std::string& payload) const {
    journal->Append(1, payload);
    return journal->Commit();
  }

  void Stop() {
    journal.reset();
    leadership.reset();
    mirror.reset();
  }

  void Crash() {
    FailRequests(
        [](MemoryBucket::Stage) { return absl::UnavailableError("killed"); });
    Stop();
    FailRequests(nullptr);
  }

  void FailRequests(Failure how) {
    MutexLock lock(&mu);
    failure = std::move(how);
  }

  static void Await(const std::function<bool()>& condition) {
    const absl::Time end = absl::Now() + absl::Minutes(5);
    while (!condition() && absl::Now() < end)
      absl::SleepFor(absl::Milliseconds(1));
    REQUIRE(condition());
  }
  void AwaitRequests(int count) const {
    Await([this, until = requests + count] { return requests >= until; });
  }

  absl::Status OnRequest(MemoryBucket::Stage stage, const std::string& key) {
    const bool of_journal = key.starts_with(kJournalObjects);
    if (stage == MemoryBucket::kWritten) {
      return of_journal && lose_reply.exchange(false)
                 ? absl::UnavailableError("the reply was lost")
                 : absl::OkStatus();
    }
    if (stage == MemoryBucket::kWrite && of_journal) {
      ++journal_writes;
      if (before_write) std::exchange(before_write, nullptr)();
    }
    beats += stage == MemoryBucket::kWrite && key == kLeaderObject ? 1 : 0;
    MutexLock lock(&mu);
    ++requests;
    return failure ? failure(stage) : absl::OkStatus();
  }

  absl::Duration takeover_after = absl::Hours(1);
  std::function<void()> on_look;
  std::function<void()> before_write;  // A one-time hook for the journal.
  std::function<bool()> could_serve = [] { return true; };
  std::atomic<bool> lose_reply = false;
  std::atomic<int> requests = 0, journal_writes = 0, beats = 0;
  int looks = 0;
  std::vector<std::string> payloads;  // The records read at a takeover.

  Mutex mu;
  Failure failure;
  MemoryBucket bucket;
  const std::string run;
  FaultFileSystem fs;
  ManualClock clock;
  std::unique_ptr<Mirror> mirror;
  std::unique_ptr<Leadership> leadership;
  std::unique_ptr<Journal> journal;
};

struct TwoMachines {
  StoredObjects objects;
  StoreMachine first{objects}, second{objects};
};

}  // namespace diloco

#endif  // TESTS_UNIT_REMOTE_STORE_MACHINE_H_
