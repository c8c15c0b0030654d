#include "coordinator/history/round_table.h"

#include <algorithm>
#include <utility>

namespace diloco {
namespace {

double SecondsOf(std::optional<absl::Time> time) {
  return time ? absl::ToDoubleSeconds(*time - absl::UnixEpoch()) : 0;
}

RoundRow RowOf(const RoundClosed& fact) {
  RoundRow row;
  row.fragment = fact.fragment;
  row.round = fact.round;
  row.updates = fact.members.size();
  for (const IncompleteMember& member : fact.incomplete)
    row.incomplete.push_back(member.Text());
  row.missing = fact.missing.size();
  row.train_loss = fact.loss;
  row.seconds = absl::ToDoubleSeconds(fact.duration);
  if (fact.IsVoid()) row.void_reason = fact.reason;
  for (const RoundMember& member : fact.members) row.tokens += member.tokens;
  return row;
}

}  // namespace

void RoundTable::Eval::AddTo(RoundRow& row) const {
  if (version == 0 || row.version != version) return;
  row.eval_loss = loss;
  row.bits_per_byte = bits_per_byte;
}

std::vector<RoundRow> RoundTable::Feed(const Fact& fact,
                                       std::optional<absl::Time> time,
                                       const std::optional<Totals>& totals) {
  std::vector<RoundRow> complete;
  unreported_ |= std::holds_alternative<VersionPublished>(fact);
  for (const Fact& whole : joiner_.Add(fact))
    Learn(whole, time, totals, complete);
  if (!totals.has_value()) return complete;
  for (RoundRow& row : waiting_) totals->eval.AddTo(row);
  // No version before an evaluated one will be evaluated any more.
  TakeWhile(totals->eval.version, complete);
  return complete;
}

void RoundTable::Learn(const Fact& whole, std::optional<absl::Time> time,
                       const std::optional<Totals>& totals,
                       std::vector<RoundRow>& complete) {
  if (std::holds_alternative<EpochStarted>(whole)) {
    for (uint32_t f = 0; f < fragments_; ++f) {
      tracks_[f].counted = false;
      tracks_[f].restarted = true;
    }
    // The coordinator's counters start anew when its process does.
    last_up_ = last_down_ = 0;
    counting_ = time.has_value();
  } else if (const auto* joined = std::get_if<WorkerJoined>(&whole)) {
    if (joined->fresh && time) totals_[joined->worker].rejoined = true;
  } else if (const auto* opened = std::get_if<RoundOpened>(&whole)) {
    Track& track = tracks_[opened->fragment];
    if (std::exchange(unreported_, false)) counting_ = false;
    track = {{}, track.since ? track.since : time, counting_};
  } else if (const auto* closed = std::get_if<RoundClosed>(&whole)) {
    Track& track = tracks_[closed->fragment];
    track.closed = RowOf(*closed);
    track.closed.at = SecondsOf(time);
    if (track.restarted) track.closed.seconds = 0;
    if (!closed->IsVoid()) return;
    TakeWhile(UINT64_MAX, complete);
    complete.push_back(track.closed);
  } else if (const auto* published = std::get_if<VersionPublished>(&whole)) {
    Publish(*published, time, totals);
    TakeWhile(version_ - std::min<uint64_t>(version_, fragments_ - 1),
              complete);
  } else if (const auto* lineage = std::get_if<LineageStarted>(&whole)) {
    TakeWhile(UINT64_MAX, complete);
    version_ = 0;
    for (const auto& fragment : lineage->fragments)
      version_ += fragment.version;
  }
}

void RoundTable::BeginAt(const Totals& totals) {
  RoundRow before;
  Measure(totals, before);
}

std::vector<RoundRow> RoundTable::Flush() {
  std::vector<RoundRow> rows;
  TakeWhile(UINT64_MAX, rows);
  return rows;
}

void RoundTable::Publish(const VersionPublished& fact,
                         std::optional<absl::Time> time,
                         const std::optional<Totals>& totals) {
  // Releases up to 0.4.0 do not record the model's version.
  version_ = fact.model_version > 0 ? fact.model_version
                                    : std::max({version_ + 1, fact.version,
                                                totals ? totals->version : 0});
  unreported_ = false;
  Track& track = tracks_[fact.fragment];
  RoundRow row = track.closed;
  row.version = version_;
  row.digest = fact.digest;
  row.folded_tokens = fact.folded_tokens;
  row.at = SecondsOf(time);
  if (const auto since = std::exchange(track.since, time); since && time)
    row.seconds = absl::ToDoubleSeconds(*time - *since);
  if (totals) row.train_tokens = totals->train_tokens;
  if (totals && time) {
    row.measured = track.counted && counting_;
    Measure(*totals, row);
  } else {
    counting_ = false;
    totals_.clear();
  }
  if (row.round == fact.round) waiting_.push_back(std::move(row));
}

void RoundTable::Measure(const Totals& totals, RoundRow& row) {
  counting_ = true;
  row.bytes_up = totals.bytes_up - std::exchange(last_up_, totals.bytes_up);
  row.bytes_down =
      totals.bytes_down - std::exchange(last_down_, totals.bytes_down);
  for (const auto& [name, now] : totals.workers) {
    const auto it = totals_.emplace(name, now).first;
    WorkerTotals before = std::exchange(it->second, now);
    if (before.rejoined && now.train < before.train) before = {};
    // A crash takes what the worker's last checkpoint does not tell.
    row.train_seconds += std::max(0.0, now.train - before.train);
    row.transfer_seconds += std::max(0.0, now.transfer - before.transfer);
    row.wait_seconds += std::max(0.0, now.wait - before.wait);
  }
}

// The rows at the front that have their evaluation, or are of older versions.
void RoundTable::TakeWhile(uint64_t older_than, std::vector<RoundRow>& rows) {
  while (!waiting_.empty() && (waiting_.front().version < older_than ||
                               waiting_.front().eval_loss)) {
    rows.push_back(std::move(waiting_.front()));
    waiting_.pop_front();
  }
}

}  // namespace diloco
