#include "coordinator/core/screen.h"

#include <algorithm>
#include <cmath>
#include <map>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/median.h"
#include "coordinator/core/token_limit.h"

namespace diloco {
namespace {

constexpr double kAboveHighestNorm = 2;
constexpr ptrdiff_t kRoundsToSustain = 3;

// What an update is compared with.
struct Yardstick {
  UpdateNorm median;
  std::string of;  // In words.
};

UpdateNorm MedianOf(const std::vector<UpdateNorm>& norms) {
  std::vector<double> whole;
  std::vector<double> per_lr;
  for (const UpdateNorm& norm : norms) {
    whole.push_back(norm.whole);
    per_lr.push_back(norm.per_lr);
  }
  return {LowerMedian(whole), LowerMedian(per_lr)};
}

std::optional<Yardstick> YardstickFor(const FragmentState& of,
                                      const std::string& worker,
                                      const std::vector<UpdateNorm>& round) {
  if (round.size() >= kFewestToCompare) {
    return Yardstick{MedianOf(round),
                     absl::StrCat("the round's ", round.size())};
  }
  const auto own = of.norm_history.find(worker);
  if (own == of.norm_history.end() || own->second.size() < kRoundsOfHistory) {
    return std::nullopt;
  }
  return Yardstick{MedianOf(own->second),
                   absl::StrCat("its last ", own->second.size())};
}

// A worker's own median can be that of a stretch without gradients. Its norm
// then stays above `limit`, at a size that the run has known before.
bool HasRecovered(const FragmentState& of, const std::string& worker,
                  const UpdateNorm& norm, double limit) {
  const auto refused = of.last_refused.find(worker);
  const bool stays = refused != of.last_refused.end()
                         ? refused->second.screen == Screen::kNorm
                         : of.norm_history.at(worker).back().per_lr > limit;
  return stays && norm.whole <= kAboveHighestNorm * of.highest_norm.whole &&
         norm.per_lr <= kAboveHighestNorm * of.highest_norm.per_lr;
}

UpdateRefused Refuse(const UpdateCommitted& update, Screen screen) {
  UpdateRefused refused;
  refused.fragment = update.fragment;
  refused.round = update.round;
  refused.worker = update.worker;
  refused.digest = update.value.digest;
  refused.screen = screen;
  return refused;
}

double Dot(const std::vector<double>& a, const std::vector<double>& b) {
  double sum = 0;
  for (size_t i = 0; i < a.size(); ++i) sum += a[i] * b[i];
  return sum;
}

// Of length 1; empty when the update has none.
std::vector<double> DirectionOf(const std::vector<float>& sketch) {
  std::vector<double> direction(sketch.begin(), sketch.end());
  const double length = std::sqrt(Dot(direction, direction));
  if (!(length > 0)) return {};
  for (double& value : direction) value /= length;
  return direction;
}

// Members of the open round that count so far: evicted workers' do not.
template <typename F>
void ForEachUsable(const State& state, const OpenRound& open,
                   const std::vector<UpdateRefused>& refused, const F& visit) {
  for (const auto& [name, update] : open.committed) {
    if (state.workers.at(name).membership == Membership::kEvicted) continue;
    if (std::ranges::count(refused, name, &UpdateRefused::worker) > 0) continue;
    visit(name, update);
  }
}

void ScreenNorms(const RoundContext& context,
                 std::vector<UpdateRefused>& refused) {
  const Policy& policy = context.policy;
  const FragmentState& of = context.of();
  const OpenRound& open = context.open();
  if (policy.screen_norm <= 0) return;
  std::map<std::string, UpdateNorm> norms;
  std::vector<UpdateNorm> round;  // A zero update is no measure of others.
  ForEachUsable(context.state, open, refused,
                [&](const std::string& name, const UpdateCommitted& update) {
                  const UpdateNorm norm =
                      NormOf(context, open.leases.at(name), update);
                  norms[name] = norm;
                  if (norm.per_lr > 0) round.push_back(norm);
                });
  for (const auto& [name, norm] : norms) {
    const std::optional<Yardstick> yardstick = YardstickFor(of, name, round);
    if (!yardstick.has_value()) continue;
    const UpdateNorm& median = yardstick->median;
    const double limit = policy.screen_norm * median.per_lr;
    if (norm.per_lr <= limit ||
        norm.whole <= policy.screen_norm * median.whole) {
      continue;
    }
    if (round.size() < kFewestToCompare && HasRecovered(of, name, norm, limit))
      continue;
    UpdateRefused& out =
        refused.emplace_back(Refuse(open.committed.at(name), Screen::kNorm));
    out.figure = norm.per_lr;
    out.limit = limit;
    out.reason = absl::StrFormat(
        "its norm %.4g over its summed learning rate is %.4g, %.3g times the "
        "median %.4g of %s; screen.norm allows %g times",
        norm.whole, norm.per_lr, norm.per_lr / median.per_lr, median.per_lr,
        yardstick->of, policy.screen_norm);
  }
}

// Zero updates, and those without a sketch, have no direction.
void ScreenCosines(const Policy& policy, const State& state,
                   const OpenRound& open, std::vector<UpdateRefused>& refused) {
  if (policy.screen_cosine <= kNoCosine) return;
  std::map<std::string, std::vector<double>> directions;
  ForEachUsable(state, open, refused,
                [&](const std::string& name, const UpdateCommitted& update) {
                  std::vector<double> direction = DirectionOf(update.sketch);
                  if (!direction.empty())
                    directions[name] = std::move(direction);
                });
  if (directions.size() < kFewestToCompare) return;
  for (const auto& [name, direction] : directions) {
    std::vector<double> others(direction.size(), 0);
    for (const auto& [other, of] : directions) {
      if (other == name) continue;
      for (size_t i = 0; i < others.size(); ++i) others[i] += of[i];
    }
    const double length = std::sqrt(Dot(others, others));
    const double cosine = length > 0 ? Dot(direction, others) / length : 0;
    if (cosine >= policy.screen_cosine) continue;
    UpdateRefused& out =
        refused.emplace_back(Refuse(open.committed.at(name), Screen::kCosine));
    out.figure = cosine;
    out.limit = policy.screen_cosine;
    out.reason = absl::StrFormat(
        "its cosine to the mean direction of the round's %d others is %.3f; "
        "screen.cosine asks for %g",
        directions.size() - 1, cosine, policy.screen_cosine);
  }
}

// Compares `update` with those that the coordinator has accepted before it.
std::optional<UpdateRefused> FindReplay(const Policy& policy,
                                        const FragmentState& of,
                                        const OpenRound& open,
                                        const StoredUpdate& update) {
  if (!policy.screen_replay || update.norm == 0) return std::nullopt;
  const Digest& digest = update.value.digest;
  const auto refuse = [&](const std::string& worker, uint64_t round) {
    UpdateRefused refused = Refuse(update, Screen::kReplay);
    refused.reason = absl::StrCat(
        "it is the update ", digest.Short(), " that ",
        worker == update.worker ? "the same worker" : worker, " sent in round ",
        round, " (screen.replay)", worker == update.worker ? "" : ": a copy");
    return refused;
  };
  for (const auto& [name, other] : open.committed) {
    if (other.sequence < update.sequence && other.value.digest == digest)
      return refuse(name, other.round);
  }
  for (const SeenUpdate& seen : of.seen) {
    if (seen.digest == digest) return refuse(seen.worker, seen.round);
  }
  return std::nullopt;
}

}  // namespace

UpdateNorm NormOf(const RoundContext& round, const Lease& lease,
                  const UpdateCommitted& update) {
  const double steps =
      static_cast<double>(TokenLimit(round, lease, update.value)) /
      static_cast<double>(std::max<uint64_t>(1, round.policy.batch_tokens));
  const double most = round.policy.inner_lr * std::max(1.0, steps);
  const double told = update.value.lr_sum;
  const double lr_sum = told > 0 ? std::min(told, most) : most;
  return {update.norm, lr_sum > 0 ? update.norm / lr_sum : 0};
}

std::optional<UpdateRefused> ScreenReplay(const Policy& policy,
                                          const FragmentState& of,
                                          const UpdateVerifiedEvent& event) {
  const UpdateCommitted update = {event.fragment, event.round,   event.worker,
                                  event.value,    event.max_abs, event.norm};
  return FindReplay(policy, of, *of.open, {update, /*sequence=*/UINT64_MAX});
}

void RaiseToSustained(const std::vector<UpdateNorm>& norms,
                      UpdateNorm& highest) {
  if (std::ssize(norms) < kRoundsToSustain) return;
  const UpdateNorm level =
      MedianOf({norms.end() - kRoundsToSustain, norms.end()});
  highest = {std::max(highest.whole, level.whole),
             std::max(highest.per_lr, level.per_lr)};
}

std::vector<UpdateRefused> ScreenRound(const RoundContext& round) {
  std::vector<UpdateRefused> refused;
  const OpenRound& open = round.open();
  for (const auto& [name, update] : open.committed) {
    if (open.parts == 0) break;  // Such an update was compared on arrival.
    if (auto replay = FindReplay(round.policy, round.of(), open, update))
      refused.push_back(*std::move(replay));
  }
  ScreenNorms(round, refused);
  ScreenCosines(round.policy, round.state, open, refused);
  std::sort(refused.begin(), refused.end(),
            [](const UpdateRefused& a, const UpdateRefused& b) {
              return a.worker < b.worker;
            });
  return refused;
}

}  // namespace diloco
