#include <algorithm>
#include <cstdlib>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/data/mixed_order.h"
#include "coordinator/core/decide.h"
#include "coordinator/core/parts.h"
#include "coordinator/core/soft.h"
#include "coordinator/core/text_pieces.h"

namespace diloco {
namespace {

absl::Status Evicted(const std::string& worker) {
  return absl::PermissionDeniedError(
      absl::StrCat("worker ", worker,
                   " is evicted from this run and may not join again under "
                   "this name, until dilococtl evict --undo readmits it"));
}

const WorkerState* FindWorker(const Draft& draft, const std::string& name) {
  const auto found = draft.state().workers.find(name);
  return found == draft.state().workers.end() ? nullptr : &found->second;
}

bool LeaseAlive(const Draft& draft, const std::string& name) {
  const WorkerState* worker = FindWorker(draft, name);
  return worker != nullptr && worker->membership == Membership::kActive &&
         draft.now() - LastHeard(draft.soft(), name) < draft.policy().lease;
}

// Whether the token in the worker's scratch directory gives it the name.
bool HoldsToken(const Draft& draft, const WorkerState& worker,
                const JoinEvent& event) {
  if (event.previous_session.empty()) return false;
  if (event.previous_session == worker.session) return true;
  // One step back is a Join whose reply was lost, unless a process already
  // called under the newer token: then somebody else got that reply.
  const auto soft = draft.soft().workers.find(event.worker);
  const bool used =
      soft != draft.soft().workers.end() && soft->second.session_used;
  return event.previous_session == worker.previous_session && !used;
}

// A token that belongs to another name: a copied directory with a new name.
absl::Status CheckForeignToken(const Draft& draft, const JoinEvent& event) {
  if (event.previous_session.empty()) return absl::OkStatus();
  for (const auto& [name, worker] : draft.state().workers) {
    if (name != event.worker &&
        (event.previous_session == worker.session ||
         event.previous_session == worker.previous_session ||
         event.previous_session == worker.replaced_session)) {
      return absl::PermissionDeniedError(
          absl::StrCat("the scratch directory belongs to worker ", name, " (",
                       worker.peer, "), not to ", event.worker,
                       ": give this worker an empty scratch directory"));
    }
  }
  return absl::OkStatus();
}

absl::Status StaleJoin(const JoinEvent& event, const char* since) {
  return WithCause(Cause::kStaleJoin,
                   absl::FailedPreconditionError(
                       absl::StrCat("this join of worker ", event.worker,
                                    " was answered before and the worker has ",
                                    since, " since: join again")));
}

// A copy of a Join that was answered long ago, when its worker had no token
// yet.
absl::Status CheckNotLate(const WorkerState& worker, const JoinEvent& event) {
  const std::vector<std::string>& blank = worker.blank_attempts;
  if (event.attempt.empty() ||
      std::find(blank.begin(), blank.end(), event.attempt) == blank.end()) {
    return absl::OkStatus();
  }
  return StaleJoin(event, "joined again");
}

absl::Status CheckKnownName(const Draft& draft, const WorkerState& worker,
                            const JoinEvent& event) {
  if (HoldsToken(draft, worker, event)) return absl::OkStatus();
  if (!event.previous_session.empty() && !event.fresh) {
    return absl::PermissionDeniedError(absl::StrCat(
        "the scratch directory of worker ", event.worker,
        " is a copy or out of date: its session is not the newest, which is "
        "held by ",
        worker.peer,
        "; use the newest scratch directory, or an empty one to start this "
        "worker afresh"));
  }
  // A worker that moved while this coordinator was down could not leave.
  const auto soft = draft.soft().workers.find(event.worker);
  const bool moves_back =
      event.from_related_run && (soft == draft.soft().workers.end() ||
                                 !soft->second.last_heard.has_value());
  if (LeaseAlive(draft, event.worker) && !event.take_over && !moves_back) {
    const absl::Duration left =
        draft.policy().lease -
        (draft.now() - LastHeard(draft.soft(), event.worker));
    return absl::AlreadyExistsError(absl::StrCat(
        "worker name ", event.worker, " is held by ", worker.peer, "; free in ",
        absl::ToInt64Seconds(absl::Ceil(left, absl::Seconds(1))),
        " s unless it sends a heartbeat, or replace it with --take-over"));
  }
  return absl::OkStatus();
}

absl::Status CheckRoom(const Draft& draft, const std::string& joiner) {
  const WorkerState* worker = FindWorker(draft, joiner);
  if (worker != nullptr && worker->membership == Membership::kActive) {
    return absl::OkStatus();
  }
  uint64_t active = 0;
  for (const auto& [name, other] : draft.state().workers) {
    if (other.membership == Membership::kActive) ++active;
  }
  if (active < draft.policy().max_workers) return absl::OkStatus();
  return absl::ResourceExhaustedError(
      absl::StrCat("the run has ", active,
                   " active workers, the most that join.max_workers allows: "
                   "raise it, or remove one (dilococtl drain or evict)"));
}

// Returns the stage that begins with this join, if the worker's data is new.
absl::StatusOr<std::optional<DataStage>> NewStage(const Draft& draft,
                                                  const JoinEvent& event) {
  const Policy& policy = draft.policy();
  if ((policy.files != nullptr && !policy.text) || event.sources.empty())
    return std::nullopt;
  DataStage stage;
  if (event.sources.size() <= kMaxSources)
    stage = MakeStage(event.sources, policy.seq_len,
                      WorkerSeed(policy.seed, event.worker));
  if (!IsValidStage(stage)) {
    return absl::InvalidArgumentError(
        absl::StrCat("worker ", event.worker, " must offer at most ",
                     kMaxSources, " sources, with weights above 0"));
  }
  const WorkerState* worker = FindWorker(draft, event.worker);
  const bool first = worker == nullptr || worker->stages.empty();
  // A worker that has trained before its first stage must keep its order.
  const bool in_progress = first && worker != nullptr && worker->data_end > 0;
  constexpr double kRoundingNoise = 1e-6;
  stage.exact =
      !in_progress &&
      MixedOrder::WorstRounding(WeightsOf(stage), kRoundingNoise).has_value();
  if (first) return stage;
  if (SameMixture(worker->stages.back(), stage)) return std::nullopt;
  stage.begin = std::max({event.data_cursor, worker->data_end / stage.seq_len,
                          worker->stages.back().begin});
  return stage;
}

// Returns whether each source of `a` has a file in common with a source of `b`.
bool DrawsOnlyFrom(const DataStage& a, const DataStage& b) {
  return std::ranges::all_of(a.sources, [&b](const StageSource& own) {
    return std::ranges::any_of(b.sources, [&own](const StageSource& other) {
      return std::ranges::find_first_of(own.files, other.files) !=
             own.files.end();
    });
  });
}

const DataStage* StageOfWorker(const WorkerState* worker) {
  return worker == nullptr || worker->stages.empty() ? nullptr
                                                     : &worker->stages.back();
}

// Two workers with the same data would train on some of it twice. Mixtures that
// share only some of their sources do so on purpose. A native worker's data is
// its `stage`, and a Python loop's is the digest of its `rows`.
//
// ALREADY_EXISTS makes a joiner wait, so it can replace a worker that died.
absl::Status CheckDataIsFree(const Draft& draft, const std::string& worker,
                             const DataStage* stage, const std::string& rows) {
  if (draft.policy().admits_one_source_twice || draft.state().finished)
    return absl::OkStatus();
  for (const auto& [name, other] : draft.state().workers) {
    if (name == worker || !LeaseAlive(draft, name)) continue;
    const DataStage* const taken = StageOfWorker(&other);
    if (stage != nullptr && taken != nullptr && DrawsOnlyFrom(*stage, *taken) &&
        DrawsOnlyFrom(*taken, *stage)) {
      return absl::AlreadyExistsError(absl::StrCat(
          "worker ", name, " already trains on this data, so ", worker,
          " would repeat it. Give each site its own --text or --shard. To have "
          "the run divide one text among its sites, name that in data.text"));
    }
    if (rows.empty() || rows != other.data_digest) continue;
    // A loop takes longer than this to start, so it is no replacement.
    const bool is_beating = draft.now() - LastHeard(draft.soft(), name) <
                            BeatInterval(draft.policy());
    return absl::Status(
        is_beating ? absl::StatusCode::kFailedPrecondition
                   : absl::StatusCode::kAlreadyExists,
        absl::StrCat(
            "worker ", name, " already trains on the same rows as worker ",
            worker,
            ". Give each site its own data, or restart every site with its own "
            "part: --dataset_part I/N in diloco.sft, or dataset.shard(N, I) in "
            "a script"));
  }
  return absl::OkStatus();
}

// The last expected site must take the run's text, if no other site has.
absl::Status CheckRunTextIsRead(const Draft& draft, const std::string& joiner) {
  const Policy& policy = draft.policy();
  if (!policy.private_text_awaits || FindWorker(draft, joiner) != nullptr)
    return absl::OkStatus();
  uint32_t sites = 1;
  for (const auto& [name, worker] : draft.state().workers) {
    if (worker.stages.empty()) return absl::OkStatus();
    if (LeaseAlive(draft, name)) ++sites;
  }
  if (policy.expected_workers != 1 && sites < SitesToAwait(policy))
    return absl::OkStatus();
  // Without join.expected, a site for the run's text may still come, so the
  // joiner waits for it.
  return absl::Status(
      policy.expected_workers == 0 ? absl::StatusCode::kResourceExhausted
                                   : absl::StatusCode::kFailedPrecondition,
      absl::StrCat(
          "if worker ", joiner,
          " trains on its own text, no expected site trains on the run's "
          "data.text. First start a site without --text or --shard. If every "
          "site has its own text, give config init --eval-text instead of "
          "--text"));
}

// `stage` is the result of NewStage.
absl::Status CheckOwnData(const Draft& draft, const JoinEvent& event,
                          const std::optional<DataStage>& stage) {
  if (stage.has_value()) {
    RETURN_IF_ERROR(
        CheckDataIsFree(draft, event.worker, &*stage, event.data_digest));
    return CheckRunTextIsRead(draft, event.worker);
  }
  // Another worker may have taken this one's data while it was away.
  const WorkerState* worker = FindWorker(draft, event.worker);
  const bool was_away =
      worker != nullptr && worker->membership != Membership::kActive;
  return CheckDataIsFree(draft, event.worker,
                         was_away ? StageOfWorker(worker) : nullptr,
                         event.data_digest);
}

}  // namespace

absl::Status OnEvent(Draft& draft, const JoinEvent& event) {
  RETURN_IF_ERROR(ValidateName("worker", event.worker));
  if (event.new_session.empty()) {
    return absl::InternalError("a join without a session token to give");
  }
  RETURN_IF_ERROR(CheckForeignToken(draft, event));
  const WorkerState* worker = FindWorker(draft, event.worker);
  if (worker != nullptr) {
    if (worker->membership == Membership::kEvicted) {
      return Evicted(event.worker);
    }
    if (!event.attempt.empty() && event.attempt == worker->attempt) {
      if (worker->membership == Membership::kLeft) {
        // It came late: a session that nobody gets must not take the name.
        return StaleJoin(event, "left");
      }
      return TakeBack(draft, event.worker);
    }
    RETURN_IF_ERROR(CheckNotLate(*worker, event));
    RETURN_IF_ERROR(CheckKnownName(draft, *worker, event));
  }
  RETURN_IF_ERROR(CheckRoom(draft, event.worker));
  RETURN_IF_ERROR(CheckTextJoin(draft.policy(), worker, event));
  ASSIGN_OR_RETURN(std::vector<uint32_t> files,
                   FilesHeld(draft.policy(), event));

  WorkerJoined joined;
  ASSIGN_OR_RETURN(joined.stage, NewStage(draft, event));
  RETURN_IF_ERROR(CheckOwnData(draft, event, joined.stage));
  joined.worker = event.worker;
  joined.session = event.new_session;
  joined.attempt = event.attempt;
  joined.fresh = event.fresh;
  joined.peer = event.peer;
  joined.files = std::move(files);
  joined.data_digest = event.data_digest;
  if (worker != nullptr && HoldsToken(draft, *worker, event)) {
    joined.previous_session = event.previous_session;
  }
  draft.Say(absl::StrCat("worker ", event.worker, " joined from ", event.peer,
                         worker == nullptr ? ""
                         : joined.previous_session.empty()
                             ? ", replacing its previous process"
                             : " again"));
  if (joined.fresh && IsPartlyUploaded(draft.state(), event.worker))
    Withdraw(draft, event.worker, "it has restarted without the other parts");
  draft.Add(std::move(joined));
  return absl::OkStatus();
}

absl::Status OnEvent(Draft& draft, const BeatEvent& event) {
  const WorkerState* worker = FindWorker(draft, event.worker);
  if (worker == nullptr) {
    return absl::NotFoundError(
        absl::StrCat("worker ", event.worker, " never joined"));
  }
  if (worker->membership == Membership::kEvicted) return Evicted(event.worker);
  if (!worker->refusal.empty()) {
    return absl::FailedPreconditionError(worker->refusal);
  }
  if (worker->membership == Membership::kLeft) {
    return absl::FailedPreconditionError(
        absl::StrCat("worker ", event.worker, " has left: join again"));
  }
  if (const absl::Status back = TakeBack(draft, event.worker); !back.ok()) {
    // The worker hears of this at its next call, and ends.
    draft.Say(absl::StrCat("worker ", event.worker,
                           " has been replaced: ", back.message()));
    draft.Add(WorkerDeparted{event.worker, Departure::kRefused,
                             std::string(back.message())});
  }
  return absl::OkStatus();
}

absl::Status OnEvent(Draft& draft, const LeaveEvent& event) {
  const WorkerState* worker = FindWorker(draft, event.worker);
  if (worker == nullptr) {
    return absl::NotFoundError(
        absl::StrCat("worker ", event.worker, " never joined"));
  }
  if (worker->membership == Membership::kEvicted ||
      worker->membership == Membership::kLeft) {
    return absl::OkStatus();  // A repeat, or no matter any more.
  }
  draft.Say(absl::StrCat("worker ", event.worker, " left: ", event.reason));
  draft.Add(WorkerDeparted{event.worker, Departure::kLeft, event.reason});
  return absl::OkStatus();
}

void LoseSilentWorkers(Draft& draft) {
  std::vector<std::string> silent;
  for (const auto& [name, worker] : draft.state().workers) {
    if (worker.membership == Membership::kActive && !LeaseAlive(draft, name)) {
      silent.push_back(name);
    }
  }
  for (const std::string& name : silent) {
    const std::string reason = absl::StrCat(
        "not heard of for ",
        absl::ToInt64Seconds(draft.now() - LastHeard(draft.soft(), name)),
        " s");
    draft.Say(absl::StrCat("worker ", name, " is lost: ", reason));
    draft.Add(WorkerDeparted{name, Departure::kLost, reason});
  }
}

absl::Status TakeBack(Draft& draft, const std::string& worker) {
  const WorkerState& known = draft.state().workers.at(worker);
  if (known.membership != Membership::kLost) return absl::OkStatus();
  const absl::Status is_free =
      CheckDataIsFree(draft, worker, StageOfWorker(&known), known.data_digest);
  if (!is_free.ok()) return absl::FailedPreconditionError(is_free.message());
  draft.Say(absl::StrCat("worker ", worker, " is back"));
  draft.Add(WorkerReturned{worker});
  return absl::OkStatus();
}

absl::StatusOr<std::string> WorkerOfSession(const State& state,
                                            const std::string& session) {
  if (session.empty()) {
    return absl::UnauthenticatedError("no session token: join first");
  }
  for (const auto& [name, worker] : state.workers) {
    if (session == worker.session) {
      if (worker.membership == Membership::kEvicted) return Evicted(name);
      return name;
    }
  }
  // Only now: a worker could claim another's live session as its previous one.
  for (const auto& [name, worker] : state.workers) {
    if (session == worker.replaced_session ||
        session == worker.previous_session) {
      return absl::PermissionDeniedError(absl::StrCat(
          "this session of worker ", name,
          " was ended by a newer process under that name, at ", worker.peer,
          ": two processes must not share a name or a scratch directory"));
    }
  }
  return absl::UnauthenticatedError(
      "unknown session token: join again (the coordinator may have lost it, or "
      "it is older than the worker's last two)");
}

}  // namespace diloco
