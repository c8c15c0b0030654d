#include "coordinator/history/round_joiner.h"

#include <algorithm>
#include <cmath>
#include <map>
#include <set>
#include <string>
#include <tuple>

namespace diloco {
namespace {

// The parts of a round that have been seen, and the one with the latest record.
struct Parts {
  const std::vector<RoundRecord>& all;
  const RoundRecord& latest;
  bool complete;

  // A decision is copied to each part, and its first copy stands for all.
  template <typename Count>
  bool LatestLeadsIn(Count count) const {
    return std::ranges::all_of(all, [&](const RoundRecord& part) {
      return &part == &latest || count(part) < count(latest);
    });
  }
};

bool HasRefused(const RoundRecord& round, const std::string& worker) {
  return std::ranges::count(round.refused, worker, &UpdateRefused::worker) > 0;
}

void AddPart(const UpdateCommitted& part, UpdateCommitted& sum) {
  sum.value.bytes += part.value.bytes;
  sum.norm = std::hypot(sum.norm, part.norm);
}

// Each MakeWhole returns whether the latest record is to be reported, and
// extends it to the whole round.
bool MakeWhole(const Parts& parts, RoundOpened& opened) {
  opened = parts.all.front().opened;
  opened.base_version = opened.parts = 0;
  for (const RoundRecord& part : parts.all)
    opened.base_version += part.opened.base_version;
  return parts.complete;
}
bool MakeWhole(const Parts& parts, UpdateCommitted& update) {
  for (const RoundRecord& part : parts.all) {
    if (!part.updates.contains(update.worker)) return false;
    if (&part != &parts.latest) AddPart(part.updates.at(update.worker), update);
  }
  return parts.complete;
}
bool MakeWhole(const Parts& parts, const UpdateRefused& refused) {
  return parts.LatestLeadsIn(
      [&](const auto& part) { return HasRefused(part, refused.worker); });
}
bool MakeWhole(const Parts& parts, const RoundExtended&) {
  return parts.LatestLeadsIn([](const auto& of) { return of.extended.size(); });
}
bool MakeWhole(const Parts& parts, const LeaseAdded&) {
  return parts.LatestLeadsIn([](const auto& of) { return of.late.size(); });
}
bool MakeWhole(const Parts&, const UpdatesRequested&) { return true; }

// A member is credited with its mean tokens over all of the round's parts.
// Those differ if it failed in mid-sync, and in any round of release 0.5.0.
void JoinMembers(const std::vector<RoundRecord>& parts, uint32_t count,
                 RoundClosed& whole) {
  std::map<std::string, RoundMember> members;
  std::set<std::string> missing;
  for (const RoundRecord& part : parts) {
    if (!part.closed.has_value()) continue;
    whole.duration = std::max(whole.duration, part.closed->duration);
    missing.insert(part.closed->missing.begin(), part.closed->missing.end());
    for (const RoundMember& member : part.closed->members) {
      RoundMember& sum = members[member.worker];
      sum = {member.worker,
             sum.weight + member.weight,
             member.digest,
             sum.tokens + member.tokens,
             {std::hypot(sum.norm.whole, member.norm.whole),
              std::hypot(sum.norm.per_lr, member.norm.per_lr)},
             member.norm_of_all};
    }
  }
  whole.members.clear();
  for (auto& [name, member] : members) {
    member.tokens /= count;
    member.weight = (member.weight + count - 1) / count;
    whole.members.push_back(std::move(member));
    missing.erase(name);
  }
  whole.missing.assign(missing.begin(), missing.end());
}

template <typename RoundFact>
RoundFact OfRound(uint64_t number, RoundFact fact) {
  fact.fragment = 0;
  fact.round = number;
  return fact;
}

}  // namespace

RoundJoiner::RoundJoiner(const State& state) : parts_(state.parts) {}

std::vector<Fact> RoundJoiner::Add(const Fact& fact) {
  if (const auto* created = std::get_if<RunCreated>(&fact)) {
    from_start_ = true;
    if (created->whole_rounds && !reader_.each_part)
      parts_ = std::max<size_t>(1, created->fragments.size());
  }
  if (parts_ == 1 && !reader_.visit) return {fact};
  if (const auto* changed = std::get_if<SettingsChanged>(&fact)) {
    settings_.push_back(*changed);
  } else if (const auto* lineage = std::get_if<LineageStarted>(&fact)) {
    version_ = 0;
    for (const auto& fragment : lineage->fragments)
      version_ += fragment.version;
  }
  std::vector<Fact> out;
  std::visit(
      [&]<typename Kind>(const Kind& record) {
        if constexpr (OfOneRound<Kind>) {
          AddToPart(fact, record, out);
        } else if constexpr (!std::is_same_v<Kind, SnapshotWritten>) {
          for (Round& round : rounds_) {
            for (RoundRecord& part : round.parts) part.Add(fact);
            ReportEnd(round, out);  // A rollback may end it in mid-sync.
          }
          out.push_back(fact);
        }
      },
      fact);
  while (rounds_.size() > 1 &&
         std::ranges::all_of(rounds_.front().parts, &RoundRecord::HasEnded))
    DropOldest();
  return out;
}

template <typename PartFact>
void RoundJoiner::AddToPart(const Fact& fact, PartFact whole,
                            std::vector<Fact>& out) {
  const auto [round, part] = FindOrAdd(whole.fragment, whole.round);
  part.Add(fact);
  if constexpr (std::is_same_v<PartFact, VersionPublished>) {
    version_ = whole.model_version > 0 ? whole.model_version : version_ + 1;
    part.theta_version = version_;
    part.undone = reader_.is_undone && reader_.is_undone(whole);
  } else if constexpr (!std::is_same_v<PartFact, RoundClosed>) {
    if (MakeWhole({round.parts, part, round.parts.size() == parts_}, whole))
      out.emplace_back(OfRound(round.number, std::move(whole)));
  }
  ReportEnd(round, out);
}

// A round takes parts until it has all, or a later one begins. It may thus mix
// numbers, which can differ after a rollback to the middle of a sync.
std::pair<RoundJoiner::Round&, RoundRecord&> RoundJoiner::FindOrAdd(
    uint32_t fragment, uint64_t number) {
  for (auto round = rounds_.rbegin(); round != rounds_.rend(); ++round) {
    for (RoundRecord& part : round->parts) {
      if (part.opened.fragment == fragment && part.opened.round == number)
        return {*round, part};
    }
  }
  if (rounds_.empty() || rounds_.back().parts.size() == parts_ ||
      number > rounds_.back().number)
    rounds_.emplace_back().number = number;
  RoundRecord& part = rounds_.back().parts.emplace_back();
  part.opened.fragment = fragment;
  part.opened.round = number;
  part.settings.swap(settings_);
  return {rounds_.back(), part};
}

void RoundJoiner::ReportEnd(Round& round, std::vector<Fact>& out) const {
  const auto is_open = [](const RoundRecord& part) {
    return !part.closed.has_value() && !part.undone;
  };
  // Release 0.5.0 may open a round for only some of the parts.
  if (round.version_reported || (round.parts.size() < parts_ && !from_start_) ||
      std::ranges::any_of(round.parts, is_open))
    return;
  const bool ended = std::ranges::all_of(round.parts, &RoundRecord::HasEnded);
  if (round.close_reported && !ended) return;
  RoundRecord whole = Join(round);
  round.version_reported = ended;
  if (!std::exchange(round.close_reported, true) && whole.closed.has_value())
    out.emplace_back(OfRound(round.number, *whole.closed));
  if (!ended || !whole.published.has_value()) return;
  whole.published->version = whole.theta_version;
  out.emplace_back(OfRound(round.number, *whole.published));
}

RoundRecord RoundJoiner::Join(const Round& round) const {
  if (parts_ == 1) return round.parts.front();
  // A round is under way while any part is. Otherwise the newest version that
  // is still in the model describes it.
  const RoundRecord& base =
      *std::ranges::max_element(round.parts, {}, [](const RoundRecord& of) {
        const bool ended = of.published || (of.closed && of.closed->IsVoid());
        return std::tuple(!of.undone, !ended, !of.closed, of.theta_version,
                          of.opened.fragment);
      });
  RoundRecord whole = base;
  whole.opened = OfRound(round.number, base.opened);
  if (whole.closed) JoinMembers(round.parts, parts_, *whole.closed);
  for (const RoundRecord& part : round.parts) {
    if (&part == &base) continue;
    whole.restarted |= part.restarted;
    std::ranges::copy(part.settings, std::back_inserter(whole.settings));
    for (const UpdateRefused& refused : part.refused) {
      if (!HasRefused(whole, refused.worker)) whole.refused.push_back(refused);
    }
    for (const auto& [worker, update] : part.updates) {
      const auto [sum, first] = whole.updates.emplace(worker, update);
      if (!first) AddPart(update, sum->second);
    }
    if (whole.published && part.published)
      whole.published->blob.bytes += part.published->blob.bytes;
  }
  return whole;
}

void RoundJoiner::DropOldest() {
  if (reader_.visit) reader_.visit(Join(rounds_.front()));
  rounds_.pop_front();
}

void RoundJoiner::AddRecorded(const RoundRecord& part) {
  FindOrAdd(part.opened.fragment, part.opened.round).second = part;
  if (rounds_.size() > 1) DropOldest();
}

void RoundJoiner::Finish() {
  while (!rounds_.empty()) DropOldest();
}

bool ReportsFragments(const State& state) {
  return state.fragments.size() > state.parts;
}

Layout ReportedLayout(const Policy& policy, Layout layout) {
  if (policy.whole_rounds) layout.fragments = {{.elements = layout.elements}};
  return layout;
}

}  // namespace diloco
