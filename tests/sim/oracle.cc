#include "tests/sim/oracle.h"

#include <algorithm>
#include <cmath>

#include "absl/strings/str_cat.h"
#include "common/tensor/part_file.h"
#include "coordinator/aggregate/fold.h"
#include "coordinator/aggregate/merge_rules.h"
#include "coordinator/core/deadline.h"
#include "coordinator/core/parts.h"
#include "tests/sim/plan.h"
#include "worker/simulate/encoding_loss.h"

namespace diloco::sim {
namespace {

// A round closes within a tick of its deadline.
constexpr absl::Duration kDeadlineSlack = absl::Seconds(3);
// No trainer's target is above 17.
constexpr float kDiverged = 1000;

}  // namespace

Oracle::Oracle(const Policy& policy, Codec down, const Layout& layout,
               std::vector<float> initial_theta, bool keep_versions)
    : policy_(policy),
      down_(down),
      keep_versions_(keep_versions),
      theta_(std::move(initial_theta)),
      momentum_(static_cast<size_t>(layout.elements)),
      residual_(static_cast<size_t>(layout.elements)) {
  for (const FragmentSpec& spec : layout.fragments) {
    Fragment& of = fragments_.emplace_back();
    of.first = spec.first;
    of.elements = spec.elements;
    of.tensors =
        MergeTensorsOf(layout, static_cast<uint32_t>(fragments_.size() - 1));
    of.digests.push_back(DigestOfValues(absl::MakeConstSpan(theta_).subspan(
        static_cast<size_t>(of.first), static_cast<size_t>(of.elements))));
    KeepVersion(of, 0);
  }
}

void Oracle::KeepVersion(Fragment& of, uint64_t round) {
  if (!keep_versions_) return;
  const auto part = [&of](const std::vector<float>& all) {
    return std::vector<float>(all.begin() + of.first,
                              all.begin() + of.first + of.elements);
  };
  of.versions.push_back(
      {round, part(theta_), part(momentum_), part(residual_), of.length});
}

void Oracle::OnLineage(const LineageStarted& started) {
  for (uint32_t f = 0; f < fragments_.size(); ++f) {
    Fragment& of = fragments_[f];
    const uint64_t version = started.fragments[f].version;
    if (started.fragments[f].digest != of.digests.at(version)) {
      Break(absl::StrCat("a lineage starts at version ", version,
                         " of fragment ", f, " with another digest"));
    }
    of.digests.resize(version + 1);
    of.versions.resize(version + 1);
    const Version& kept = of.versions.back();
    of.length = kept.length;
    std::ranges::copy(kept.theta, theta_.begin() + of.first);
    std::ranges::copy(kept.momentum, momentum_.begin() + of.first);
    std::ranges::copy(kept.residual, residual_.begin() + of.first);
    for (auto& [id, step] : steps_) {
      const auto folded = step.folded_in.find(f);
      if (folded == step.folded_in.end() || folded->second <= kept.round)
        continue;
      step.folded_in.erase(folded);
      tokens_folded_ -= step.tokens;
    }
  }
  offers_.clear();
  accepted_.clear();
  last_past_step_ = next_step_;
}

void Oracle::TakeStepsOf(const Oracle& later) {
  for (auto step = later.steps_.upper_bound(next_step_);
       step != later.steps_.end(); ++step) {
    steps_.insert(*step).first->second.folded_in.clear();
  }
  next_step_ = later.next_step_;
  tokens_made_ = later.tokens_made_;
  Break(later.broken_);
}

Digest Oracle::digest() const { return DigestOfValues(theta_); }

uint64_t Oracle::MakeStep(int worker, uint64_t tokens, absl::Duration took) {
  const uint64_t id = ++next_step_;
  StepRecord& step = steps_[id];
  step.worker = worker;
  step.tokens = tokens;
  step.took = took;
  tokens_made_ += tokens;
  return id;
}

void Oracle::Offered(int worker, const UpdateOffer& offer,
                     const std::string& content, const StepIds& steps) {
  const Key key{offer.fragment, offer.round, WorkerName(worker)};
  const auto id = std::make_pair(key, offer.digest);
  if (offers_.count(id) != 0) return;
  // A power cut took the file that the checkpoint beside it names: its worker
  // asks what became of the update. Were this taken, a fold would have
  // what nobody has offered.
  if (BlockDigest(content) != offer.digest) return;
  absl::StatusOr<std::vector<float>> values = DecodeUpdate(content);
  if (!values.ok()) {
    return Break(
        absl::StrCat(WorkerName(worker), " offers for round ", offer.round,
                     " what cannot be decoded: ", values.status().ToString()));
  }
  uint64_t tokens = 0;
  for (const uint64_t step : steps) tokens += steps_[step].tokens;
  if (tokens != offer.tokens) {
    return Break(absl::StrCat(WorkerName(worker), " offers ", offer.tokens,
                              " tokens for round ", offer.round,
                              ", but its update is made of ", steps.size(),
                              " steps with ", tokens, " tokens"));
  }
  offers_[id] = {offer, *std::move(values), steps};
}

void Oracle::Settled(int worker, const UpdateOffer& offer,
                     const UploadOutcome& outcome) {
  const std::string name = WorkerName(worker);
  const Key key{offer.fragment, offer.round, name};
  if (withdrawn_.contains(key)) return;
  if (outcome.kind != UploadOutcome::Kind::kAccepted) {
    if (accepted_.count(key) != 0 && accepted_[key] == offer.digest) {
      Break(absl::StrCat(
          name, " was told that its update for round ", offer.round,
          " is accepted, and then that it is not: ", outcome.reason));
    }
    return;
  }
  accepted_[key] = offer.digest;
  const std::map<uint64_t, RoundClosed>& rounds =
      fragments_[offer.fragment].closed;
  const auto closed = rounds.find(offer.round);
  if (closed == rounds.end() || closed->second.IsVoid()) return;
  for (const RoundMember& member : closed->second.members) {
    if (member.worker == name && member.digest == offer.digest) return;
  }
  Break(absl::StrCat("the update of ", name, " for round ", offer.round,
                     " was acknowledged, but the round was folded without it"));
}

void Oracle::Holds(int worker, uint32_t fragment, uint64_t version,
                   const Digest& digest) {
  const std::vector<Digest>& digests = fragments_.at(fragment).digests;
  if (version < digests.size() && digests[version] != digest) {
    Break(absl::StrCat(WorkerName(worker), " holds version ", version,
                       " of fragment ", fragment, " with digest ",
                       digest.Short(), ", published was ",
                       digests[version].Short()));
  }
}

void Oracle::Durable(uint64_t sequence, const Fact& fact, Instant now) {
  if (sequence <= facts_.size()) {
    if (!(facts_[sequence - 1] == fact)) {
      Break(absl::StrCat("fact ", sequence,
                         " of the journal is another one than before"));
    }
    return;
  }
  if (sequence != facts_.size() + 1) {
    return Break(
        absl::StrCat("fact ", sequence, " follows fact ", facts_.size()));
  }
  std::vector<uint64_t> versions_before;
  for (size_t f = 0; f < state_.fragments.size(); ++f) {
    versions_before.push_back(state_.fragments[f].version);
    if (!state_.fragments[f].open.has_value()) continue;
    fragments_[f].steps = state_.fragments[f].open->steps;
    fragments_[f].leases = state_.fragments[f].open->leases;
    fragments_[f].committed = state_.fragments[f].open->committed;
  }
  const absl::Status evolved = Evolve(state_, fact);
  if (!evolved.ok()) {
    return Break(absl::StrCat("fact ", sequence,
                              " cannot be: ", std::string(evolved.message())));
  }
  facts_.push_back(fact);
  accounts_.Add(fact);
  Break(parts_.Add(fact, state_));
  if (const std::string twice = data_.Add(fact); !twice.empty()) Break(twice);
  if (std::holds_alternative<RunCreated>(fact)) Restarted(soft_.started_at);
  NoteReturn(state_, soft_, fact, now);
  NoteFact(soft_, fact, now);
  if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    OnClosed(*closed);
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    const uint64_t before = versions_before[published->fragment];
    if (published->version != before + 1) {
      Break(absl::StrCat("version ", published->version, " follows version ",
                         before, " of fragment ", published->fragment));
    }
    OnPublished(*published);
  } else if (const auto* started = std::get_if<LineageStarted>(&fact)) {
    OnLineage(*started);
  } else if (const auto* withdrawn = std::get_if<UpdateWithdrawn>(&fact)) {
    OnWithdrawn(*withdrawn);
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    withdrawn_.erase({update->fragment, update->round, update->worker});
  }
}

void Oracle::OnWithdrawn(const UpdateWithdrawn& withdrawn) {
  bool complete = true;
  for (uint32_t f = 0; f < fragments_.size(); ++f) {
    if (!state_.fragments[f].open.has_value()) continue;
    complete &= fragments_[f].committed.contains(withdrawn.worker);
    accepted_.erase({f, withdrawn.round, withdrawn.worker});
    withdrawn_.insert({f, withdrawn.round, withdrawn.worker});
  }
  if (complete)
    Break("the complete update of " + withdrawn.worker + " is withdrawn");
}

uint64_t Oracle::WeightOf(const RoundClosed& closed,
                          const RoundMember& member) {
  const auto found = offers_.find(
      {Key{closed.fragment, closed.round, member.worker}, member.digest});
  if (found == offers_.end()) return 0;
  const UpdateOffer& offer = found->second.offer;
  Fragment& of = fragments_[closed.fragment];
  const uint64_t weight =
      policy_.weighting == Weighting::kUniform ? 1 : offer.tokens;
  if (policy_.late != LatePolicy::kDiscount) return weight;
  const auto behind =
      static_cast<double>(of.digests.size() - 1 - offer.base_version);
  return std::max<uint64_t>(
      1, static_cast<uint64_t>(1024.0 * static_cast<double>(weight) /
                               (1 + policy_.discount * behind)));
}

void Oracle::OnClosed(const RoundClosed& closed) {
  Fragment& of = fragments_[closed.fragment];
  if (!of.closed.emplace(closed.round, closed).second) {
    return Break(absl::StrCat("round ", closed.round, " closed twice"));
  }
  std::set<std::string> members;
  for (const RoundMember& member : closed.members) {
    members.insert(member.worker);
    const uint64_t weight = WeightOf(closed, member);
    if (member.weight != weight) {
      Break(absl::StrCat("round ", closed.round, " weighs the update of ",
                         member.worker, " with ", member.weight, ", its ",
                         member.tokens, " tokens stand for ", weight));
    }
  }
  if (closed.IsVoid()) return;
  CheckOuterStep(closed);
  if (closed.step.share < 1 && members.size() == of.leases.size()) {
    Break(absl::StrCat("round ", closed.round, " with ", members.size(), " of ",
                       of.leases.size(), " updates takes ", closed.step.share,
                       " of a step"));
  }
  for (const auto& [worker, update] : of.committed) {
    if (members.count(worker) == 0 &&
        state_.workers[worker].membership != Membership::kEvicted) {
      Break(absl::StrCat("the update of ", worker, " for round ", closed.round,
                         " is in the journal, but not in the fold"));
    }
  }
  for (auto told =
           accepted_.lower_bound(Key{closed.fragment, closed.round, ""});
       told != accepted_.end(); ++told) {
    const auto& [fragment, round, worker] = told->first;
    if (fragment != closed.fragment || round != closed.round) break;
    if (members.count(worker) == 0) {
      Break(absl::StrCat("the update of ", worker, " for round ", closed.round,
                         " was acknowledged, but is not in the fold"));
    }
  }
}

// The rate and the momentum follow from the journal alone, whatever restarts,
// takeovers, rollbacks and restores there have been.
void Oracle::CheckOuterStep(const RoundClosed& closed) {
  Fragment& of = fragments_[closed.fragment];
  if (state_.parts > 1 && closed.fragment > 0) {
    const StepSpec& first = fragments_[0].closed.at(closed.round).step;
    if (closed.step.lr != first.lr || closed.step.momentum != first.momentum)
      Break(absl::StrCat("the parts of round ", closed.round, " differ"));
    return;
  }
  Lease longest;
  double progress = 0;
  for (const auto& [name, lease] : of.leases) {
    if (lease.steps > longest.steps) longest = lease;
    progress =
        std::max(progress, lease.progress + lease.steps * lease.progress_step);
  }
  const double overlap =
      static_cast<double>(longest.overlap - longest.turn_steps) / longest.steps;
  const double full =
      std::max(std::min(0.5, policy_.step.momentum),
               policy_.step.momentum - overlap * (1 - policy_.step.momentum));
  const double mu = closed.step.momentum;
  const bool fades = policy_.outer_schedule.fade_momentum &&
                     progress > policy_.decay_from.value_or(progress);
  double scale = 1;
  if (policy_.weighting == Weighting::kNormalised) {
    double sum = 0, weights = 0, most = 0;
    for (const RoundMember& member : closed.members) {
      const UpdateValue& update = of.committed.at(member.worker).value;
      const auto steps = static_cast<double>(update.steps);
      const double length =
          update.lr_sum * std::min<double>(1, of.steps / steps);
      sum += length * static_cast<double>(member.weight);
      weights += static_cast<double>(member.weight);
      most = std::max(most, length);
    }
    const double mean = sum / weights / most;
    const double after = of.length_after[closed.round] =
        (1 - mu) * mean + mu * (of.length > 0 ? of.length : mean);
    scale = std::clamp(1 / ((1 - mu) * mean + mu * after), 1.0, 3.0);
  }
  // The product rounds its factor to three decimals.
  const double slack = scale == 1 ? 0 : 1e-3 * policy_.step.lr;
  if (!(std::abs(closed.step.lr - scale * policy_.step.lr) <= slack) ||
      (fades ? mu > full : mu != full)) {
    Break(absl::StrCat("round ", closed.round, " has the outer rate ",
                       closed.step.lr, " and momentum ", mu,
                       ", but a clean replay gives ", scale * policy_.step.lr,
                       " and ", full));
  }
}

void Oracle::FoldSteps(const RoundClosed& closed, const RoundMember& member) {
  const Offer& offer = offers_.at(
      {Key{closed.fragment, closed.round, member.worker}, member.digest});
  if (member.tokens != offer.offer.tokens) {
    Break(absl::StrCat("round ", closed.round, " counts ", member.tokens,
                       " of the ", offer.offer.tokens, " tokens of ",
                       member.worker));
  }
  ++ledger_.updates;
  ledger_.update_bytes = offer.offer.bytes;
  for (const uint64_t id : offer.steps) {
    StepRecord& step = steps_.at(id);
    if (WorkerName(step.worker) != member.worker) {
      Break(absl::StrCat("round ", closed.round, " folds a step of ",
                         WorkerName(step.worker), " as one of ",
                         member.worker));
    }
    if (id <= last_past_step_) {
      Break(absl::StrCat("round ", closed.round, " aggregates step ", id,
                         " of ", member.worker,
                         ", which is of a past lineage"));
    }
    const auto [folded, first] =
        step.folded_in.emplace(closed.fragment, closed.round);
    if (!first) {
      Break(absl::StrCat("step ", id, " of ", member.worker,
                         " is folded in round ", folded->second,
                         " and once more in round ", closed.round,
                         " of fragment ", closed.fragment));
    }
    tokens_folded_ += step.tokens;
  }
}

std::vector<std::vector<double>> Oracle::FactorsOf(
    const Fragment& of,
    const std::vector<std::pair<uint64_t, const std::vector<float>*>>& inputs)
    const {
  std::vector<uint64_t> weights;
  for (const auto& [weight, values] : inputs) weights.push_back(weight);
  const MergeRule& rule = *FindRule(MergeRules(), policy_.step.merge);
  std::vector<std::vector<double>> all;
  size_t first = 0;
  for (const MergeTensor& tensor : of.tensors) {
    const auto n = static_cast<size_t>(tensor.elements);
    std::vector<double>& factors = all.emplace_back(inputs.size(), 1.0);
    if (rule.Scales(tensor)) {
      std::vector<absl::Span<const float>> rows;
      for (const auto& [weight, values] : inputs) {
        rows.push_back(absl::MakeConstSpan(*values).subspan(first, n));
      }
      GramMatrix gram(inputs.size());
      AddGram(rows, rule.gram, &gram);
      factors = rule.factors(weights, gram, kMaxFoldMagnitude);
    }
    first += n;
  }
  return all;
}

// The fold, as the aggregate's README has it, in plain loops; of a merge rule
// the factors are the product's own.
void Oracle::OnPublished(const VersionPublished& published) {
  Fragment& of = fragments_[published.fragment];
  const RoundClosed& closed = of.closed.at(published.round);
  uint64_t divisor = 0;
  std::vector<std::pair<uint64_t, const std::vector<float>*>> inputs;
  for (const RoundMember& member : closed.members) {
    const auto offer = offers_.find(
        {Key{closed.fragment, closed.round, member.worker}, member.digest});
    if (offer == offers_.end()) {
      return Break(absl::StrCat("round ", closed.round,
                                " folds an update that ", member.worker,
                                " never offered"));
    }
    const uint64_t weight = WeightOf(closed, member);
    divisor += weight;
    inputs.push_back({weight, &offer->second.values});
    FoldSteps(closed, member);
  }
  of.length = fragments_[state_.parts > 1 ? 0 : published.fragment]
                  .length_after[closed.round];
  const auto lr = static_cast<float>(closed.step.lr);
  const auto mu = static_cast<float>(closed.step.momentum);
  const double part = closed.step.share;
  const float left = 1 - static_cast<float>(part * policy_.step.down_decay);
  const double share = part / static_cast<double>(divisor);
  // A partial step, with the share of the mean taken first.
  const bool nesterov = policy_.step.optimizer == "nesterov";
  const double kept_share = part == 1 ? mu : 1 - part * (1.0 - mu);
  const double applied = nesterov    ? part * mu
                         : part == 1 ? 1
                                     : part * mu / kept_share;
  const auto of_mean = static_cast<float>(nesterov ? 1 : 1 - applied);
  const absl::Span<float> theta = absl::MakeSpan(theta_).subspan(
      static_cast<size_t>(of.first), static_cast<size_t>(of.elements));
  const absl::Span<float> momentum = absl::MakeSpan(momentum_).subspan(
      static_cast<size_t>(of.first), theta.size());
  const absl::Span<float> residual = absl::MakeSpan(residual_).subspan(
      static_cast<size_t>(of.first), theta.size());
  std::vector<float> change(theta.size());
  // A part that has lost its members stays as it is.
  const size_t moved = inputs.empty() ? 0 : theta.size();
  std::vector<std::vector<double>> factors;
  if (moved > 0) factors = FactorsOf(of, inputs);
  size_t tensor = 0;
  auto end = static_cast<size_t>(of.tensors[0].elements);
  for (size_t i = 0; i < moved; ++i) {
    if (i == end) end += static_cast<size_t>(of.tensors[++tensor].elements);
    double sum = 0, senders = 0;
    for (size_t k = 0; k < inputs.size(); ++k) {
      if ((*inputs[k].second)[i] != 0) senders += inputs[k].first;
      sum += static_cast<double>(inputs[k].first) * factors[tensor][k] *
             (*inputs[k].second)[i];
    }
    const auto mean =
        static_cast<float>(policy_.step.merge == "sender_mean" && senders > 0
                               ? part * static_cast<float>(sum / senders)
                               : sum * share);
    momentum[i] = static_cast<float>(kept_share) * momentum[i] + mean;
    const float step =
        of_mean * mean + static_cast<float>(applied) * momentum[i];
    change[i] = -(lr * step) + left * residual[i];
  }
  std::vector<char> encoded(EncodedBytes(down_, change.size()));
  std::vector<float> decoded(change.size());
  // A diverging run can exceed fp16's range; the excess stays in the residual.
  std::vector<float> sent = change;
  if (down_ == Codec::kFp16) {
    for (float& value : sent) value = std::clamp(value, -65504.0f, 65504.0f);
  }
  Encode(down_, sent, absl::MakeSpan(encoded));
  Decode(down_, encoded, absl::MakeSpan(decoded));
  for (size_t i = 0; i < moved; ++i) {
    if (down_ != Codec::kInt4 && down_ != Codec::kInt2)
      residual[i] = change[i] - decoded[i];
    theta[i] += decoded[i];
    diverged_ |= std::abs(theta[i]) > kDiverged;
  }
  KeepVersion(of, published.round);
  const Digest digest = DigestOfValues(theta);
  of.digests.push_back(digest);
  if (digest != published.digest) {
    Break(absl::StrCat("version ", published.version, " (round ", closed.round,
                       ", ", closed.members.size(), " members, divisor ",
                       divisor, ") was published with digest ",
                       published.digest.Short(), ", a clean replay gives ",
                       digest.Short()));
  }
  // Of rounds long past nothing is asked any more.
  const uint64_t kept = published.round < 8 ? 0 : published.round - 8;
  const Key first{published.fragment, 0, ""};
  const Key past{published.fragment, kept, ""};
  offers_.erase(offers_.lower_bound({first, Digest()}),
                offers_.lower_bound({past, Digest()}));
  accepted_.erase(accepted_.lower_bound(first), accepted_.lower_bound(past));
}

void Oracle::Recovered(uint64_t last_sequence) {
  if (last_sequence < facts_.size()) {
    Break(absl::StrCat("the journal ends at fact ", last_sequence, ", but ",
                       facts_.size(), " were durable before"));
  }
}

void Oracle::Restarted(Instant now) { soft_ = StartSoft(state_, now); }

void Oracle::AwaitsValidation(int worker, uint32_t fragment, uint64_t round,
                              Instant now) {
  const std::optional<OpenRound>& open = state_.fragments[fragment].open;
  if (!open.has_value() || open->round != round) return;
  NoteSlotRequest(soft_, fragment, WorkerName(worker), /*admitted=*/false, now);
}

void Oracle::CheckDeadline(Instant now) {
  const size_t needed = std::max<uint32_t>(1, policy_.min_updates);
  for (uint32_t f = 0; f < state_.fragments.size(); ++f) {
    if (!state_.fragments[f].open.has_value()) continue;
    const OpenRound& open = *state_.fragments[f].open;
    const absl::Duration late =
        -DeadlineLeft({policy_, state_, soft_, f, now}) - kDeadlineSlack;
    if (late <= absl::ZeroDuration()) continue;
    size_t complete = 0;
    for (const auto& [worker, update] : open.committed)
      complete += !IsPartlyUploaded(state_, worker);
    const bool deserted = ActiveWorkers(state_) == 0;
    if (state_.released.has_value() ? deserted : complete < needed) continue;
    Break(absl::StrCat(
        "round ", open.round, " has ", open.committed.size(),
        " updates of the ", needed, " that it needs and is open ",
        absl::FormatDuration(late + kDeadlineSlack), " after its deadline"));
  }
}

void Oracle::Lost(const StepIds& steps) {
  for (const uint64_t id : steps) steps_.at(id).lost = true;
}

void Oracle::LeftInGoodOrder(int worker) {
  if (state_.folded_tokens >= policy_.train_tokens) return;
  std::set<std::pair<uint32_t, uint64_t>> pending;  // Fragment and step.
  for (const auto& [key, digest] : accepted_) {
    const auto offer = offers_.find({key, digest});
    if (offer == offers_.end()) continue;
    for (const uint64_t id : offer->second.steps)
      pending.emplace(std::get<0>(key), id);
  }
  for (const auto& [id, step] : steps_) {
    for (uint32_t f = 0; step.worker == worker && f < fragments_.size(); ++f) {
      if (step.folded_in.contains(f) || pending.contains({f, id})) continue;
      return Break(absl::StrCat(WorkerName(worker),
                                " has left without submitting step ", id,
                                " of fragment ", f));
    }
  }
}

void Oracle::Found(const StepIds& steps) {
  for (const uint64_t id : steps) steps_.at(id).lost = false;
}

void Oracle::CheckAccounts() {
  for (uint32_t f = 0; f < fragments_.size(); ++f) {
    uint64_t folded = 0;
    for (const auto& [id, step] : steps_) {
      if (step.folded_in.count(f) != 0) folded += step.tokens;
    }
    const LedgerBalance balance = accounts_.Balance(f, state_.fragments[f]);
    if (balance.closes() && balance.unplaced == 0 &&
        balance.tokens.at(WindowFate::kFolded) == folded) {
      continue;
    }
    Break(absl::StrCat("the journal's ledger of fragment ", f,
                       " does not close: ", balance.unexplained,
                       " tokens unexplained, ", balance.uncounted,
                       " uncounted, ", balance.unplaced, " without a place, ",
                       balance.tokens.at(WindowFate::kFolded),
                       " folded, of steps with ", folded));
  }
}

void Oracle::Close(const StepIds& outstanding) {
  CheckAccounts();
  for (const uint64_t id : outstanding) steps_.at(id).outstanding = true;
  uint64_t folded = 0;
  uint64_t tokens = 0;
  for (auto& [id, step] : steps_) {
    tokens += step.tokens;
    folded += step.folded_in.size() * step.tokens;
    // Of its time each fragment has an equal share.
    const auto into = static_cast<int64_t>(step.folded_in.size());
    const auto all = static_cast<int64_t>(fragments_.size());
    ledger_.folded += step.took * into / all;
    step.took = step.took * (all - into) / all;
    if (step.outstanding) {
      ledger_.outstanding += step.took;
    } else if (step.lost) {
      ledger_.lost += step.took;
    } else if (policy_.late == LatePolicy::kReject) {
      ledger_.rejected += step.took;
    } else {
      ledger_.discarded += step.took;
    }
  }
  // What the journal says of folded tokens counts none beyond the leases.
  if (folded != tokens_folded_ || tokens != tokens_made_ ||
      state_.folded_tokens * fragments_.size() > folded) {
    Break(absl::StrCat("the ledger does not close: ", tokens_folded_,
                       " tokens were folded, of steps with ", folded,
                       "; the journal says ", state_.folded_tokens));
  }
}

}  // namespace diloco::sim
