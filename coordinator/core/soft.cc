#include "coordinator/core/soft.h"

#include <cmath>
#include <utility>

#include "coordinator/core/overlap.h"
#include "coordinator/core/stuck_workers.h"

namespace diloco {
namespace {

// A longer step, upload or download than this is a mistake of the sender.
constexpr double kMaxSeconds = 30.0 * 24 * 3600;

// 0: nothing new was measured.
void Measure(double reported, double& kept) {
  if (std::isfinite(reported) && reported > 0 && reported <= kMaxSeconds) {
    kept = reported;
  }
}

struct Hear {
  Soft& soft;
  const Instant now;

  Soft::Worker& From(const std::string& worker) {
    Soft::Worker& heard = soft.workers[worker];
    heard.last_heard = now;
    heard.session_used = true;
    return heard;
  }

  void operator()(const JoinEvent& event) {
    soft.workers[event.worker].last_heard = now;
  }
  void operator()(const BeatEvent& event) {
    Soft::Worker& worker = From(event.worker);
    Measure(event.step_seconds, worker.step_seconds);
    worker.data_wanted = event.data_wanted;
    if (event.download_seconds.has_value()) {
      worker.download_seconds = 0;  // Steps hid it.
      Measure(*event.download_seconds, worker.download_seconds);
    }
    double sync = 0;
    Measure(event.sync_seconds, sync);
    if (sync > 0) MeasureSync(worker, event.sync_round, sync);
    if (event.offer.has_value()) worker.offer = *event.offer;
    if (event.text.has_value()) worker.text = event.text;
    if (!event.window.has_value()) return;
    // Other calls count as heartbeats too, but say nothing of these.
    worker.downloading = event.downloading;
    NoteMovement(worker, *event.window, now);
    for (const WindowReport& other : event.others)
      NoteMovement(worker, other, now);
    worker.windows = {{event.window->fragment, *event.window}};
    for (const WindowReport& other : event.others) {
      worker.windows[other.fragment] = other;
    }
    for (const auto& [fragment, window] : worker.windows) {
      if (window.digest.has_value()) {
        worker.pulled.emplace(fragment, window.version);
      }
    }
    worker.windows_at = now;
  }
  void operator()(const ProbeEvent& event) {
    Soft::Worker& worker = From(event.worker);
    worker.probed = true;
    worker.starts_cold = false;
  }
  void operator()(const UpdateVerifiedEvent& event) {
    Soft::Worker& worker = From(event.worker);
    // The buffers' fragment has a codec of its own.
    if (event.fragment == 0 && worker.upload_codec != event.value.codec) {
      worker.upload_seconds = 0;
      worker.fragment_uploads.clear();
      worker.upload_codec = event.value.codec;
    }
    Measure(event.upload_seconds, worker.upload_seconds);
    worker.starts_cold = false;
    worker.entering = false;
    // Who trains holds all of theta; the beat that says so is still to come.
    std::erase_if(worker.windows, [](const auto& window) {
      return !window.second.digest.has_value();
    });
  }
  void operator()(const UpdateUnusableEvent& event) { From(event.worker); }
  void operator()(const EvalReportEvent& event) { From(event.worker); }
  void operator()(const LeaveEvent& event) { From(event.worker); }
  void operator()(const FoldDoneEvent&) {}
  void operator()(const SnapshotDoneEvent&) {}
  void operator()(const PauseEvent&) {}
  void operator()(const StopEvent&) {}
  void operator()(const DrainEvent&) {}
  void operator()(const EvictEvent&) {}
  void operator()(const SettingsEvent&) {}
  void operator()(const KeepEvent&) {}
  void operator()(const TickEvent& event) { soft.no_room = event.no_room; }
};

Soft::Round& MutableRound(Soft& soft, uint32_t fragment) {
  if (soft.rounds.size() <= fragment) {
    soft.rounds.resize(
        fragment + 1,
        Soft::Round{soft.started_at, soft.started_at, soft.started_at});
  }
  return soft.rounds[fragment];
}

}  // namespace

Soft StartSoft(const State& state, Instant now) {
  Soft soft;
  soft.started_at = now;
  soft.rounds.assign(state.fragments.size(), Soft::Round{now, now, now});
  soft.eval_opened_at = now;
  return soft;
}

void HearEvent(Soft& soft, const Event& event, Instant now) {
  std::visit(Hear{soft, now}, event);
}

void SumUploads(Soft& soft, const UpdateVerifiedEvent& event, size_t fragments,
                Instant now) {
  Soft::Worker& worker = soft.workers[event.worker];
  // Pipelined uploads overlap, and each counts from the end of the one before.
  const std::optional<Instant> before = std::exchange(worker.uploaded_at, now);
  worker.fragment_uploads[event.fragment] =
      before
          ? std::min(event.upload_seconds, absl::ToDoubleSeconds(now - *before))
          : event.upload_seconds;
  double sum = 0;
  for (const auto& [fragment, seconds] : worker.fragment_uploads)
    sum += seconds;
  // The fragments that are still to come count as the mean of the others.
  worker.upload_seconds = sum * static_cast<double>(fragments) /
                          static_cast<double>(worker.fragment_uploads.size());
}

void NoteFact(Soft& soft, const Fact& fact, Instant now) {
  if (const auto* joined = std::get_if<WorkerJoined>(&fact)) {
    Soft::Worker& worker = soft.workers[joined->worker];
    worker.session_used = false;
    worker.probed = false;
    worker.starts_cold = joined->fresh;
    worker.entering = true;
    worker.windows.clear();
    worker.pulled.clear();
    worker.offer = {};
    worker.text.emplace();
    worker.data_wanted = 0;
    // Before its first beat, too, a joiner has theta to download.
    if (joined->fresh) worker.windows[0] = WindowReport{};
  } else if (const auto* leased = std::get_if<DataLeased>(&fact)) {
    soft.workers[leased->worker].data_wanted = 0;
  } else if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    Soft::Round& round = MutableRound(soft, opened->fragment);
    round.started_at = round.deadline_from = now;
    round.extended_at.reset();
    round.arrivals.clear();
    round.queued.clear();
    round.called.clear();
    for (const RoundOpened::Skipped& skipped : opened->skipped)
      soft.workers[skipped.worker].entering = true;
  } else if (const auto* requested = std::get_if<UpdatesRequested>(&fact)) {
    Soft::Round& round = MutableRound(soft, requested->fragment);
    round.called = requested->workers;
    round.called_at = now;
  } else if (const auto* extended = std::get_if<RoundExtended>(&fact)) {
    Soft::Round& round = MutableRound(soft, extended->fragment);
    round.deadline_from = now;
    if (!round.extended_at.has_value()) round.extended_at = now;
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    MutableRound(soft, closed->fragment).closed_at = now;
    if (!closed->missing.empty()) soft.missed_at = now;
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    MutableRound(soft, update->fragment).arrivals[update->worker] = now;
  } else if (std::holds_alternative<EvalOpened>(fact)) {
    soft.eval_opened_at = now;
  }
}

void NoteSlotRequest(Soft& soft, uint32_t fragment, const std::string& worker,
                     bool admitted, Instant now) {
  auto& queued = MutableRound(soft, fragment).queued;
  if (admitted && !queued.contains(worker)) return;
  auto& wait =
      queued.try_emplace(worker, Soft::Round::SlotWait{now, now}).first->second;
  if (!wait.admitted) wait = {wait.since, now, admitted};
}

void MeasureOverhead(Soft& soft, uint32_t fragment, const std::string& worker,
                     uint32_t steps, Instant now) {
  const Soft::Round& round = MutableRound(soft, fragment);
  // It may have waited for a deadline, which must not lengthen the next one.
  if (soft.missed_at > round.started_at || round.extended_at.has_value())
    return;
  absl::Duration taken = now - round.started_at;
  if (const auto wait = round.queued.find(worker); wait != round.queued.end()) {
    taken -= wait->second.last_asked - wait->second.since;
  }
  Soft::Worker& of = soft.workers[worker];
  if (of.step_seconds <= 0) return;
  of.overhead_seconds = absl::ToDoubleSeconds(taken) - steps * of.step_seconds;
}

void StandStill(Soft& soft, absl::Duration stall) {
  soft.started_at += stall;
  soft.eval_opened_at += stall;
  soft.missed_at += stall;
  for (Soft::Round& round : soft.rounds) {
    round.started_at += stall;
    round.deadline_from += stall;
    if (round.extended_at.has_value()) *round.extended_at += stall;
    for (auto& [name, arrival] : round.arrivals) arrival += stall;
    for (auto& [name, wait] : round.queued) {
      wait.since += stall;
      wait.last_asked += stall;
    }
    round.closed_at += stall;
    round.called_at += stall;
  }
  for (auto& [name, worker] : soft.workers) {
    if (worker.last_heard.has_value()) *worker.last_heard += stall;
    if (worker.uploaded_at.has_value()) *worker.uploaded_at += stall;
    worker.windows_at += stall;
    worker.stall.moved_at += stall;
    worker.stall.cleared_at += stall;
    worker.stall.missed_at += stall;
  }
}

Instant LastHeard(const Soft& soft, const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end() || !found->second.last_heard.has_value()) {
    return soft.started_at;
  }
  return *found->second.last_heard;
}

}  // namespace diloco
