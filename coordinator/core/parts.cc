#include "coordinator/core/parts.h"

#include <algorithm>
#include <cmath>
#include <memory>
#include <utility>

#include "absl/strings/str_cat.h"
#include "coordinator/core/deadline.h"
#include "coordinator/core/eligibility.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/turns.h"

namespace diloco {
namespace {

// Workers, the coordinator and aggregators add the squares in different orders.
constexpr double kOfferedNormTolerance = 1e-6;
// A part with a larger norm may have a value that is refused on arrival.
constexpr double kLargestOfferedNorm = 0x1p96;

struct WholeUpdate {
  StoredUpdate update;
  std::vector<OfferedPart> parts = {};
  size_t absent = 0;  // So many parts have not arrived.
  // The parts are offered or forecast, so the first one's arrival counts.
  bool announced = false;
  bool known = false;  // All parts have arrived, or are truly announced.
  Instant last_arrival = {};
  Instant complete_at = {};  // A prediction while parts are absent.
};

const Offer* UsableOffer(const RoundContext& round, const std::string& worker) {
  const auto heard = round.soft.workers.find(worker);
  // An offer has no directions for the cosine screen to compare.
  if (heard == round.soft.workers.end() ||
      round.policy.screen_cosine > kNoCosine)
    return nullptr;
  const Offer& offer = heard->second.offer;
  const auto is_sound = [](const OfferedPart& part) {
    return part.norm >= 0 && part.norm <= kLargestOfferedNorm;
  };
  return offer.round == round.open().round &&
                 offer.parts.size() == round.open().parts &&
                 std::ranges::all_of(offer.parts, is_sound)
             ? &offer
             : nullptr;
}

WholeUpdate JoinUpdate(const RoundContext& round, const StoredUpdate& first) {
  const Offer* const offer = UsableOffer(round, first.worker);
  WholeUpdate whole = {.update = first,
                       .last_arrival = round.times().started_at};
  whole.update.sketch.clear();
  bool offer_is_true = offer != nullptr;
  for (uint32_t f = 0; f < round.open().parts; ++f) {
    const auto& committed = round.state.fragments[f].open.value().committed;
    const auto found = committed.find(first.worker);
    if (found == committed.end()) {
      if (offer != nullptr) whole.parts.push_back(offer->parts[f]);
      ++whole.absent;
      continue;
    }
    const StoredUpdate& part = found->second;
    whole.parts.push_back({part.value.digest, part.norm});
    offer_is_true &= offer == nullptr ||
                     OfferMismatch(offer->parts[f], whole.parts.back()).empty();
    std::ranges::copy(part.sketch, std::back_inserter(whole.update.sketch));
    const auto& arrivals = round.soft.rounds[f].arrivals;
    if (const auto at = arrivals.find(first.worker); at != arrivals.end())
      whole.last_arrival = std::max(whole.last_arrival, at->second);
  }
  whole.announced = offer != nullptr;
  whole.known = whole.absent == 0 || offer_is_true;
  auto forecast = ForecastParts(round, first);
  const bool in_turn = forecast.has_value();
  if (forecast.has_value()) {
    // A part that has arrived has its own norm. Its digest is left out, because
    // copies of one update need not have as many parts here.
    for (uint32_t f = 1; f < forecast->size(); ++f) {
      const auto& committed = round.state.fragments[f].open.value().committed;
      if (const auto part = committed.find(first.worker);
          part != committed.end())
        (*forecast)[f].norm = part->second.norm;
    }
    whole.parts = *std::move(forecast);
    whole.announced = whole.known = true;
  }
  // The cosine screen may have been switched on or off between two parts.
  if (whole.update.sketch.size() != whole.parts.size() * first.sketch.size())
    whole.update.sketch.clear();
  whole.update.value.digest = JointDigest(whole.parts);
  whole.update.norm = 0;
  for (const OfferedPart& part : whole.parts)
    whole.update.norm = std::hypot(whole.update.norm, part.norm);
  const auto time_of = [&](size_t parts) {
    return absl::Seconds(PaceOf(round.soft, first.worker).upload *
                         static_cast<double>(parts) / round.open().parts);
  };
  whole.complete_at = whole.absent == 0 ? whole.last_arrival
                                        : round.now + time_of(whole.absent);
  // Parts in turn may wait for the round's release. They are therefore judged
  // by when the link could have carried them.
  if (in_turn && whole.absent > 0) {
    const auto& arrivals = round.times().arrivals;
    const auto at = arrivals.find(first.worker);
    const Instant began =
        at == arrivals.end() ? round.times().started_at : at->second;
    whole.complete_at =
        std::min(whole.complete_at, began + time_of(round.open().parts - 1));
  }
  return whole;
}

bool IsSending(const RoundContext& round, const std::string& worker) {
  return round.state.workers.at(worker).membership == Membership::kActive &&
         !IsSuspect(round.policy, round.soft, worker, round.now);
}

// Returns the time by which an upload must end to count in the round.
Instant LatestCompletion(const RoundContext& round,
                         const std::vector<WholeUpdate>& updates) {
  // At the deadline itself, only complete uploads count.
  const Instant deadline =
      round.now + DeadlineLeft(round) - absl::Nanoseconds(1);
  std::vector<Instant> ends;
  for (const WholeUpdate& whole : updates) {
    if (!round.open().late.contains(whole.update.worker))
      ends.push_back(whole.complete_at);
  }
  if (ends.empty()) return deadline;
  std::ranges::sort(ends);
  const size_t awaited = round.open().leases.size() - round.open().late.size();
  const size_t quorum =
      IsLastRound(round)
          ? awaited
          : std::max(round.rules.QuorumOf(awaited), round.rules.min_updates);
  const Instant began = round.times().started_at;
  const Instant paced = ends[std::min(quorum, ends.size()) - 1];
  return std::min(deadline, began + round.rules.SimilarUntil(paced - began));
}

// A worker drops only the parts that it has encoded, so the round waits for all
// of them before it acts on the refusal of one.
bool HasEncodedAll(const RoundContext& round, const std::string& worker) {
  const auto heard = round.soft.workers.find(worker);
  const OpenRound& last = round.state.fragments.back().open.value();
  return last.committed.contains(worker) || last.refused.contains(worker) ||
         (heard != round.soft.workers.end() &&
          heard->second.offer.round == last.round);
}

}  // namespace

bool IsShutOut(const State& state, const std::string& worker) {
  if (!state.released.has_value()) return false;
  return std::ranges::count(state.released->members, worker,
                            &RoundMember::worker) == 0;
}

bool IsPartlyUploaded(const State& state, const std::string& worker) {
  bool has = state.released.has_value() && !IsShutOut(state, worker);
  bool lacks = false;
  for (const FragmentState& part : state.fragments) {
    if (part.open.has_value() && part.open->parts > 0)
      (part.open->committed.contains(worker) ? has : lacks) = true;
  }
  return has && lacks;
}

size_t ActiveWorkers(const State& state) {
  return std::ranges::count_if(state.workers, [](const auto& entry) {
    return entry.second.membership == Membership::kActive;
  });
}

void NoteReturn(const State& state, Soft& soft, const Fact& fact, Instant now) {
  if (state.released.has_value() &&
      (std::holds_alternative<WorkerReturned>(fact) ||
       std::holds_alternative<WorkerJoined>(fact)) &&
      ActiveWorkers(state) == 1)
    soft.rounds[0].closed_at = now;
}

const UpdateRefused* RefusalOfAnyPart(const State& state,
                                      const std::string& worker) {
  for (const FragmentState& part : state.fragments) {
    if (part.open.has_value() && part.open->refused.contains(worker))
      return &part.open->refused.at(worker);
  }
  return nullptr;
}

std::string OfferMismatch(const OfferedPart& offered,
                          const OfferedPart& found) {
  if (found.digest != offered.digest) {
    return absl::StrCat("its digest is ", found.digest.Short(), ", not ",
                        offered.digest.Short());
  }
  if (std::abs(found.norm - offered.norm) <= kOfferedNormTolerance * found.norm)
    return "";
  return absl::StrCat("its norm is ", found.norm, ", not ", offered.norm);
}

Digest JointDigest(const std::vector<OfferedPart>& parts) {
  std::string digests;
  for (const OfferedPart& part : parts) digests += part.digest.ToBytes();
  return Sha256(digests);
}

RoundContext WithWholeUpdates(RoundContext round) {
  if (round.open().parts == 0) return round;
  auto whole =
      std::make_shared<WholeRound>(WholeRound{round.open(), round.times()});
  whole->open.committed.clear();
  whole->open.refused.clear();
  std::vector<WholeUpdate> updates;
  for (const auto& [name, lease] : round.open().leases) {
    if (const UpdateRefused* refused = RefusalOfAnyPart(round.state, name)) {
      if (HasEncodedAll(round, name)) whole->open.refused[name] = *refused;
    } else if (round.open().committed.contains(name)) {
      WholeUpdate update = JoinUpdate(round, round.open().committed.at(name));
      if (update.absent == 0 || IsSending(round, name))
        updates.push_back(std::move(update));
    }
  }
  const Instant latest = LatestCompletion(round, updates);
  for (WholeUpdate& update : updates) {
    if (update.absent > 0 && update.complete_at > latest) continue;
    whole->awaits_parts |= !update.known;
    if (!update.known) continue;
    const std::string name = update.update.worker;
    if (!update.announced) whole->times.arrivals[name] = update.last_arrival;
    whole->parts[name] = std::move(update.parts);
    whole->open.committed[name] = std::move(update.update);
  }
  round.whole = std::move(whole);
  return round;
}

}  // namespace diloco
