#include "coordinator/core/turns.h"

#include <algorithm>
#include <cmath>
#include <numeric>

#include "absl/strings/str_format.h"
#include "coordinator/core/parts.h"

namespace diloco {
namespace {

// The takes run ahead of the link, so a measured upload is never as slow as its
// turns, and a link that has become faster is noticed.
constexpr double kShareOfUpload = 0.9;
// Each part of a fixed overlap has this share of it for latency and
// aggregation.
constexpr double kFixedSlack = 0.25;
// A first part with less of its update's norm may have had only weight decay.
constexpr double kMinShareOfNorm = 0.02;
// A later part has up to twice the steps that the forecast allows for.
constexpr double kMaxGrowth = 2;

// Returns the parts of the worker's last update, or none if one was refused or
// never came.
std::vector<const StoredUpdate*> LastParts(const State& state,
                                           const std::string& worker) {
  std::vector<const StoredUpdate*> parts;
  for (const FragmentState& part : state.fragments) {
    const auto found = part.last_committed.find(worker);
    if (found == part.last_committed.end()) return {};
    parts.push_back(&found->second);
  }
  return parts;
}

// Returns whether the first of these parts tells the size of the others.
bool AllowsForecast(const RoundContext& round,
                    const std::vector<const StoredUpdate*>& last) {
  // A forecast has no directions for the cosine screen to compare.
  if (round.state.parts == 1 || last.empty() ||
      round.policy.screen_cosine > kNoCosine)
    return false;
  double norm = 0;
  for (const StoredUpdate* part : last) {
    if (part->round != last[0]->round ||
        part->value.steps > 2 * uint64_t{last[0]->value.steps} ||
        last[0]->value.steps > 2 * uint64_t{part->value.steps})
      return false;
    norm = std::hypot(norm, part->norm);
  }
  return last[0]->norm > kMinShareOfNorm * norm;
}

// These are the times of a sync on a link without latency, in bytes.
struct Timeline {
  std::vector<double> upload_begins;
  std::vector<double> download_ends;
  double upload = 0;
  double sync = 0;
};

Timeline TimelineOf(const std::vector<const StoredUpdate*>& parts) {
  Timeline times;
  for (const StoredUpdate* part : parts) {
    const auto bytes = std::max(1.0, static_cast<double>(part->value.bytes));
    times.upload_begins.push_back(times.upload);
    times.upload += bytes;
    times.sync = std::max(times.sync, times.upload) + bytes;
    times.download_ends.push_back(times.sync);
  }
  return times;
}

// Returns how many steps the worker takes while its link carries an update.
double StepsOfUpload(const RoundContext& round, const std::string& worker,
                     const Timeline& times) {
  const auto heard = round.soft.workers.find(worker);
  if (heard == round.soft.workers.end() || heard->second.step_seconds <= 0)
    return 0;
  double first = 0, later = 0;
  for (const auto& [part, taken] : heard->second.fragment_uploads)
    (part == 0 ? first : later) += taken;
  // The first part bears all the latency, so the others give the link's rate.
  const double seconds =
      later * times.upload / (times.upload - times.upload_begins[1]);
  const double latency = std::max(0.0, first - (seconds - later));
  // Parts that are on their way hide a pause between two turns. Without this
  // margin, such pauses would count as a slow link and lengthen the next turns.
  return std::max(0.0, seconds - latency) / heard->second.step_seconds;
}

// Returns whether the round cannot be released before it has all parts of the
// worker's update. The worker must then not wait for a result between them.
bool NeedsAllParts(const RoundContext& round, const std::string& worker) {
  if (round.state.released.has_value()) return false;
  if (RefusalOfAnyPart(round.state, worker) != nullptr) return true;
  const auto first = round.open().committed.find(worker);
  if (first == round.open().committed.end()) return false;
  return !ForecastParts(round, first->second).has_value();
}

}  // namespace

uint32_t TurnSteps(const RoundContext& round, const Lease& lease) {
  const std::vector<const StoredUpdate*> last =
      LastParts(round.state, lease.worker);
  if (!AllowsForecast(round, last)) return 0;
  const UpdateValue& first = last[0]->value;
  // The later parts of a drained worker's last update may be almost empty.
  if (2 * uint64_t{first.steps} < lease.steps) return 0;
  // Under a new codec, the parts' sizes would change as the round closes them.
  if (first.codec != round.policy.fragments.CodecOf(0, round.policy.codec_up))
    return 0;
  const Timeline times = TimelineOf(last);
  const double longest = lease.overlap * times.upload / times.sync;
  return static_cast<uint32_t>(std::round(
      round.policy.overlap_auto
          ? std::min(longest,
                     kShareOfUpload * StepsOfUpload(round, lease.worker, times))
          : (1 - kFixedSlack) * longest));
}

std::optional<std::vector<OfferedPart>> ForecastParts(
    const RoundContext& round, const UpdateCommitted& first) {
  if (round.open().leases.at(first.worker).turn_steps == 0) return std::nullopt;
  const std::vector<const StoredUpdate*> last =
      LastParts(round.state, first.worker);
  // The replay screen judges a repeated first part by the whole update.
  if (!AllowsForecast(round, last) || first.norm == 0 ||
      first.value.digest == last[0]->value.digest)
    return std::nullopt;
  std::vector<OfferedPart> parts = {{first.value.digest, first.norm}};
  for (size_t f = 1; f < last.size(); ++f)
    parts.push_back({Digest(), last[f]->norm * first.norm / last[0]->norm});
  return parts;
}

std::string ForecastMismatch(const Policy& policy, const State& state,
                             const RoundMember& member, double norm) {
  for (const FragmentState& part : state.fragments) {
    const auto& updates =
        part.open ? part.open->committed : part.last_committed;
    if (const auto found = updates.find(member.worker); found != updates.end())
      norm = std::hypot(norm, found->second.norm);
  }
  const double forecast = member.ScreenedNorm().whole;
  if (policy.screen_norm <= 0 ||
      norm <= kMaxGrowth * policy.screen_norm * forecast)
    return "";
  return absl::StrFormat(
      "brings the update's norm to %.4g, %.3g times what its first part led to "
      "expect; screen.norm allows %g times",
      norm, norm / forecast, kMaxGrowth * policy.screen_norm);
}

void ShowTurns(const RoundContext& round, const std::string& worker,
               absl::Span<LeaseView> leases) {
  if (leases.empty() || leases.back().overlap == 0) return;
  const bool eager = round.policy.overlap_auto;
  for (LeaseView& shown : leases) shown.eager = eager;
  const OpenRound& open =
      round.state.fragments[leases.back().fragment].open.value();
  const Lease& lease = open.leases.at(worker);
  const std::vector<const StoredUpdate*> last = LastParts(round.state, worker);
  // A replay's rounds have no parts, and its record has the turns.
  if (lease.turn_steps == 0 || open.parts == 0 || last.empty() ||
      NeedsAllParts(round, worker))
    return;
  const Timeline times = TimelineOf(last);
  for (LeaseView& shown : leases) {
    // The round is waiting for a worker that it has called.
    if (shown.window_steps == kLastCallSteps) continue;
    shown.take_after = static_cast<uint32_t>(
        lease.turn_steps * times.upload_begins[shown.fragment] / times.upload);
    if (eager) continue;
    shown.merge_lead = static_cast<uint32_t>(
        (1 - kFixedSlack) * lease.overlap *
        (1 - times.download_ends[shown.fragment] / times.sync));
  }
}

}  // namespace diloco
