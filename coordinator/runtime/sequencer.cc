#include "coordinator/runtime/sequencer.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/io/disk_watch.h"
#include "coordinator/core/soft.h"
#include "coordinator/store/fact_codec.h"

namespace diloco {
namespace {

constexpr absl::Duration kTickEvery = absl::Milliseconds(200);
constexpr absl::Duration kDiskRetry = absl::Seconds(1);
// A commit that takes longer held up everything: the run stood still.
constexpr absl::Duration kStall = absl::Seconds(1);
// Callers that come later than this are told at once, not left to wait.
constexpr absl::Duration kTellAfter = absl::Seconds(5);
// More frequent validation losses go to the debug level.
constexpr uint64_t kRoundsPerValidationLine = 5;

// A lost worker, a rejected update, or a pause by a guard.
bool IsTrouble(const Fact& fact) {
  const auto* departed = std::get_if<WorkerDeparted>(&fact);
  const auto* pause = std::get_if<PauseChanged>(&fact);
  return std::holds_alternative<UpdateRefused>(fact) ||
         (departed != nullptr && departed->departure == Departure::kLost) ||
         (pause != nullptr && pause->guard);
}

// Logs how a round's steps and deadline were chosen, once for all its parts.
void LogLeases(const State& state, const Fact& fact) {
  const auto log = [&state](const auto& record, const std::string& what) {
    if (record.fragment % state.parts != 0) return;
    DILOCO_LOG(DEBUG) << "round " << record.round << what << record.reason
                      << " run=" << state.run
                      << " fragment=" << record.fragment;
  };
  if (const auto* opened = std::get_if<RoundOpened>(&fact))
    log(*opened, " opened: ");
  if (const auto* added = std::get_if<LeaseAdded>(&fact))
    log(*added, ": " + added->lease.worker + " ");
}

// Returns the newest evaluation if one of `facts` completed it.
const EvalResult* CompletedEval(const State& state,
                                const std::vector<Fact>& facts) {
  if (!state.last_eval.has_value()) return nullptr;
  for (const Fact& fact : facts) {
    const auto* report = std::get_if<EvalReported>(&fact);
    if (report != nullptr && report->version == state.last_eval->version)
      return &*state.last_eval;
  }
  return nullptr;
}

std::string ValidationLine(const State& state, const EvalResult& eval) {
  std::string line = "validation";
  if (state.newest.version == eval.version && state.newest.round > 0)
    absl::StrAppend(&line, " round=", state.newest.round);
  absl::StrAppendFormat(&line, " version=%d loss=%.4f", eval.version,
                        eval.loss);
  for (const auto& [set, loss] : eval.sets)
    absl::StrAppendFormat(&line, " loss.%s=%.4f", set, loss);
  return line;
}

}  // namespace

Sequencer::Sequencer(Options options) : options_(std::move(options)) {}

Sequencer::~Sequencer() { Stop(); }

void Sequencer::Start() {
  thread_ = options_.threads->Start([this] { Loop(); });
}

void Sequencer::Stop() {
  {
    MutexLock lock(&mu_);
    stopping_ = true;
    wake_.SignalAll();
  }
  if (thread_ != nullptr) thread_->Join();
  thread_.reset();
}

void Sequencer::Submit(Event event, Reply reply) {
  bool refused = false;
  {
    MutexLock lock(&mu_);
    refused = stopping_;
    if (!refused) {
      queue_.push_back({std::move(event), reply, nullptr});
      wake_.Signal();
    }
  }
  if (refused && reply) {
    reply(Stopping(), 0);
  }
}

void Sequencer::SubmitFirst(Event event, Reply reply) {
  first_.push_back({std::move(event), std::move(reply), nullptr});
}

void Sequencer::Post(std::function<void(bool)> closure) {
  bool refused = false;
  {
    MutexLock lock(&mu_);
    refused = stopping_;
    if (!refused) {
      queue_.push_back({std::nullopt, nullptr, closure});
      wake_.Signal();
    }
  }
  if (refused) closure(false);
}

absl::Status Sequencer::SubmitAndWait(Event event) {
  return Await<absl::Status>([&](const auto& done) {
    Submit(std::move(event),
           [done](const absl::Status& status, uint64_t) { done(status); });
  });
}

std::string Sequencer::trouble() const {
  MutexLock lock(&mu_);
  if (!trouble_.empty()) return trouble_;
  if (!commit_began_.has_value()) return DiskStall();
  const absl::Duration since = options_.clock->Now() - *commit_began_;
  if (since < kStall) return DiskStall();
  return absl::StrCat("the journal has not been written for ",
                      absl::ToInt64Seconds(since), " s: the ", options_.medium,
                      " does not answer");
}

absl::Status Sequencer::Stalled() const {
  {
    MutexLock lock(&mu_);
    if (!commit_began_.has_value() ||
        options_.clock->Now() - *commit_began_ < kTellAfter) {
      return absl::OkStatus();
    }
  }
  const std::string why = trouble();
  if (why.empty()) return absl::OkStatus();
  return absl::UnavailableError(
      absl::StrCat(why, "; what was accepted is kept: try again"));
}

absl::Status Sequencer::Apply(const Event& event,
                              std::vector<AppliedFact>& applied) {
  const uint64_t settings = options_.state.settings.applied;
  Decision decision = Decide(options_.policy, options_.state, options_.soft,
                             event, options_.clock->Now());
  if (!decision.status.ok()) return decision.status;
  const bool trouble = std::ranges::any_of(decision.facts, IsTrouble);
  if (const EvalResult* eval = CompletedEval(options_.state, decision.facts)) {
    const uint64_t round = options_.state.fragments[0].last_round;
    const bool is_due = round >= next_validation_line_;
    if (is_due) next_validation_line_ = round + kRoundsPerValidationLine;
    unlogged_.emplace_back(ValidationLine(options_.state, *eval),
                           is_due ? LogLevel::kInfo : LogLevel::kDebug);
  }
  // The worker logs a probe that passes.
  const bool is_routine =
      std::holds_alternative<ProbeEvent>(event) &&
      std::ranges::none_of(decision.facts, [](const Fact& fact) {
        return std::holds_alternative<WorkerDeparted>(fact) ||
               std::holds_alternative<RoundClosed>(fact) ||
               std::holds_alternative<RunFinished>(fact);
      });
  for (Fact& fact : decision.facts) {
    const EncodedFact encoded = EncodeFact(fact);
    const uint64_t sequence =
        options_.journal->Append(encoded.type, encoded.payload);
    applied.push_back({sequence, std::move(fact)});
  }
  if (options_.state.settings.applied != settings) {
    options_.policy = options_.policy_of(options_.state);
  }
  for (std::string& warning : decision.warnings)
    unlogged_.emplace_back(std::move(warning), LogLevel::kWarning);
  if (!decision.reason.empty()) {
    unlogged_.emplace_back(std::move(decision.reason),
                           trouble      ? LogLevel::kWarning
                           : is_routine ? LogLevel::kDebug
                                        : LogLevel::kInfo);
  }
  return absl::OkStatus();
}

void Sequencer::LogDecisions() {
  for (const auto& [reason, level] : std::exchange(unlogged_, {})) {
    const std::string line = absl::StrCat(reason, " run=", options_.state.run);
    if (level == LogLevel::kWarning) {
      DILOCO_LOG(WARNING) << line;
    } else if (level == LogLevel::kInfo) {
      DILOCO_LOG(INFO) << line;
    } else {
      DILOCO_LOG(DEBUG) << line;
    }
  }
}

bool Sequencer::CommitOrWait() {
  const Instant begin = options_.clock->Now();
  {
    MutexLock lock(&mu_);
    commit_began_ = begin;
  }
  bool waited = false;
  bool durable = true;
  while (true) {
    const absl::Status status = options_.journal->Commit();
    if (status.ok()) break;
    const bool full = absl::IsResourceExhausted(status);
    if (!full && !absl::IsDeadlineExceeded(status)) {
      options_.on_fatal(status);
      durable = false;
      break;
    }
    if (full) options_.on_full();
    MutexLock lock(&mu_);
    if (full && trouble_.empty()) {
      DILOCO_LOG(ERROR) << "the journal cannot be written; the run waits for "
                           "space error=\""
                        << status.message() << "\"";
    }
    trouble_ = absl::StrCat(
        full ? kJournalWaitsForSpace : "the journal waits for the store", ": ",
        status.message());
    waited = true;
    if (!stopping_) wake_.WaitFor(&mu_, kDiskRetry);
    if (stopping_) {
      durable = false;
      break;
    }
  }
  {
    MutexLock lock(&mu_);
    commit_began_.reset();
    if (durable) trouble_.clear();
  }
  if (durable && waited) DILOCO_LOG(INFO) << "the journal can be written again";
  const absl::Duration stall = options_.clock->Now() - begin;
  if (stall >= kStall) StandStill(options_.soft, stall);
  return durable;
}

absl::Duration Sequencer::PauseBetweenScans() const {
  return options_.state.workers.size() / 100 * absl::Milliseconds(10);
}

void Sequencer::Loop() {
  bool broken = false;  // What was decided last is not durable.
  Instant next_tick = options_.clock->Now();
  Instant polled_at = next_tick;
  while (true) {
    std::deque<Item> batch;
    bool stopping = false;
    {
      MutexLock lock(&mu_);
      if (queue_.empty() && !stopping_) wake_.WaitFor(&mu_, kTickEvery);
      batch.swap(queue_);
      stopping = stopping_;
    }
    const Instant before = std::exchange(polled_at, options_.clock->Now());
    if (options_.held_up()) StandStill(options_.soft, polled_at - before);
    // First who was heard of: the state is still the durable one, and what
    // becomes due below must know of every beat that came in meanwhile.
    for (Item& item : batch) {
      if (item.closure) item.closure(!broken);
    }
    batch.insert(batch.begin(), first_.begin(), first_.end());
    first_.clear();
    // An event may open a round, as a tick does.
    options_.soft.no_room = options_.no_room();
    std::vector<AppliedFact> applied;
    struct Answer {
      Reply reply;
      absl::Status status;
      uint64_t sequence;
    };
    std::vector<Answer> answers;
    bool looked = false;  // At what has become due.
    for (Item& item : batch) {
      if (!item.event.has_value()) continue;
      const absl::Status status =
          broken ? absl::OkStatus() : Apply(*item.event, applied);
      looked = looked || status.ok();
      answers.push_back({std::move(item.reply), status,
                         applied.empty() ? options_.journal->last_sequence()
                                         : applied.back().sequence});
    }
    // What was just decided may have made more of it.
    if (!stopping && (!looked || !applied.empty()) &&
        options_.clock->Now() >= next_tick) {
      next_tick = options_.clock->Now() + PauseBetweenScans();
      const absl::Status ticked =
          Apply(TickEvent{options_.soft.no_room}, applied);
      DILOCO_CHECK(ticked.ok()) << ticked.message();
    }
    if (!applied.empty() && !CommitOrWait()) {
      broken = true;
      MutexLock lock(&mu_);
      stopping_ = true;
      stopping = true;
    }
    // CommitOrWait has accounted for its own time.
    if (!applied.empty()) polled_at = options_.clock->Now();
    if (!broken) LogDecisions();
    if (!broken && !applied.empty()) {
      for (const AppliedFact& one : applied)
        LogLeases(options_.state, one.fact);
      options_.on_durable(applied);
    }
    for (Answer& answer : answers) {
      if (!answer.reply) continue;
      if (broken) {
        answer.reply(Stopping(), 0);
      } else {
        answer.reply(answer.status, answer.sequence);
      }
    }
    if (!broken) options_.after_batch();
    if (stopping) {
      MutexLock lock(&mu_);
      if (queue_.empty()) return;
    }
  }
}

}  // namespace diloco
