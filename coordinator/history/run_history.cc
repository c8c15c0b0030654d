#include "coordinator/history/run_history.h"

#include <algorithm>
#include <bit>
#include <cmath>
#include <utility>

#include "common/base/ids.h"
#include "common/base/json_integer.h"

namespace diloco {

double MeanNorm(const RoundClosed& closed) {
  double sum = 0;
  for (const RoundMember& member : closed.members) sum += member.norm.whole;
  return IfMeasured(sum) / static_cast<double>(closed.members.size());
}

std::vector<Fact> RunHistory::Add(const Fact& fact, double time) {
  std::vector<Fact> joined = joiner_.Add(fact);
  if (++position_ <= sequence_) return {};
  ++sequence_;
  if (std::holds_alternative<VersionPublished>(fact)) ++version_;
  for (const Fact& whole : joined) Learn(whole, time);
  return joined;
}

void RunHistory::Learn(const Fact& fact, double time) {
  if (const auto* created = std::get_if<RunCreated>(&fact)) {
    run_ = created->run;
    lineage_ = ToHex(created->lineage);
    for (uint32_t f = 0; f < created->fragments.size() / joiner_.parts(); ++f)
      fragments_[f] = {};
    points_.push_back({.time = time});  // Version 0 may be evaluated, too.
  } else if (const auto* continued = std::get_if<RunContinued>(&fact)) {
    // A damaged history file may have lost the point of version 0.
    if (points_.empty()) points_.emplace_back();
    uint64_t& tokens = points_.front().tokens;
    for (const auto& fragment : continued->fragments)
      tokens += fragment.folded_tokens;
    tokens /= std::max<size_t>(1, continued->fragments.size());
  } else if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    double& since = fragments_[opened->fragment].since;
    if (std::isnan(since)) since = time;
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    Commit(*update);
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    Close(*closed);
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    Publish(*published, time);
  } else if (const auto* eval = std::get_if<EvalOpened>(&fact)) {
    eval_ = {.slices_left = eval->slices.size()};
    for (const EvalOpened::Slice& slice : eval->slices)
      eval_.slice_sets.push_back(slice.set);
  } else if (const auto* report = std::get_if<EvalReported>(&fact)) {
    Evaluate(*report);
  } else if (const auto* site = std::get_if<SiteEvaluated>(&fact)) {
    CurvePoint* const point = PointOf(site->version);
    if (point != nullptr && point->site_losses.size() < kMaxSiteLosses) {
      point->site_losses[site->worker] = Rounded(site->loss());
      revision_ = sequence_;
    }
  } else if (const auto* lineage = std::get_if<LineageStarted>(&fact)) {
    Rewind(*lineage);
  } else if (const auto* pause = std::get_if<PauseChanged>(&fact);
             (pause != nullptr && !pause->paused) ||
             std::holds_alternative<RunFinished>(fact) ||
             std::holds_alternative<EpochStarted>(fact)) {
    // A pause or downtime says nothing about the speed of the run.
    for (auto& [index, track] : fragments_) track.since = kNotKnown;
  }
  if (std::optional<NotableEvent> event = ToNotableEvent(fact)) {
    event->time = time;
    events_.push_back(*std::move(event));
    if (events_.size() > kMaxEvents) events_.pop_front();
    revision_ = sequence_;
  }
}

void RunHistory::Commit(const UpdateCommitted& update) {
  if (update.value.lr_sum > 0) {
    fragments_[update.fragment].updates[update.worker] = {update.value.lr_sum,
                                                          update.value.steps};
  }
  if (update.fragment != 0 || update.value.loss == 0) return;
  WorkerCurve& curve = workers_[update.worker];
  curve.sequence = sequence_;
  curve.losses.push_back(Rounded(update.value.loss));
  if (curve.losses.size() > kMaxWorkerLosses) curve.losses.pop_front();
  if (workers_.size() <= kMaxWorkerCurves) return;
  workers_.erase(std::ranges::min_element(
      workers_, {}, [](const auto& entry) { return entry.second.sequence; }));
}

void RunHistory::Close(const RoundClosed& closed) {
  FragmentTrack& track = fragments_[closed.fragment];
  auto updates = std::exchange(track.updates, {});
  if (closed.IsVoid()) return;
  track.tokens = 0;
  for (const RoundMember& member : closed.members) {
    track.tokens += member.tokens;
    const auto [lr_sum, steps] = updates[member.worker];
    track.lr_sum += lr_sum;
    track.steps += steps;
  }
  track.loss = closed.loss == 0 ? kNotKnown : closed.loss;
  track.norm = closed.members.empty() ? 0 : MeanNorm(closed);
}

void RunHistory::Publish(const VersionPublished& published, double time) {
  FragmentTrack& track = fragments_[published.fragment];
  const double seconds = IfMeasured(time - std::exchange(track.since, time));
  double norm = 0;
  for (const auto& [index, other] : fragments_) {
    norm = std::hypot(norm, other.norm);
  }
  // Releases up to 0.6.0 save a point for a round that is in mid-sync.
  if (points_.size() > 1 && points_.back().round == published.round &&
      points_.back().fragment == published.fragment)
    points_.pop_back();
  points_.push_back(
      {.version = version_,
       .fragment = published.fragment,
       .round = published.round,
       .tokens = published.folded_tokens,
       .time = time,
       .seconds = Rounded(seconds),
       .tokens_per_second =
           Rounded(static_cast<double>(track.tokens) / seconds),
       .train_loss = Rounded(track.loss),
       .norm = Rounded(norm),
       .lr = Rounded(track.lr_sum /
                     IfMeasured(static_cast<double>(track.steps)))});
  track.lr_sum = 0;
  track.steps = 0;
  if (points_.size() > kMaxPoints) Thin();
  revision_ = sequence_;
}

void RunHistory::Evaluate(const EvalReported& report) {
  const std::vector<std::string>& names = eval_.slice_sets;
  const std::string set =
      report.slice < names.size() ? names[report.slice] : "";
  if (!set.empty()) {
    eval_.sets[set].first += report.loss_sum;
    eval_.sets[set].second += report.tokens;
  }
  // The named sets make up the run's loss only if there is no eval.shard.
  if (set.empty() || !names.front().empty()) {
    eval_.loss_sum += report.loss_sum;
    eval_.tokens += report.tokens;
  }
  if (--eval_.slices_left > 0) return;
  CurvePoint* const point = PointOf(report.version);
  if (point == nullptr) return;
  point->eval_loss =
      Rounded(eval_.loss_sum / static_cast<double>(eval_.tokens));
  point->set_losses.clear();
  for (const auto& [name, sum] : eval_.sets)
    point->set_losses[name] =
        Rounded(sum.first / static_cast<double>(sum.second));
  revision_ = sequence_;
}

CurvePoint* RunHistory::PointOf(uint64_t version) {
  const auto point = std::find_if(
      points_.rbegin(), points_.rend(),
      [version](const CurvePoint& at) { return at.version <= version; });
  return point == points_.rend() ? nullptr : &*point;
}

void RunHistory::Rewind(const LineageStarted& lineage) {
  lineage_ = ToHex(lineage.lineage);
  version_ = 0;
  for (const auto& fragment : lineage.fragments) version_ += fragment.version;
  std::erase_if(points_, [this](const CurvePoint& point) {
    return point.version > version_;
  });
  workers_.clear();
  for (auto& [index, track] : fragments_) {
    track.lr_sum = 0;
    track.steps = 0;
    track.updates.clear();
  }
}

// Keeps the newest third as it is. The rest is cut into equal ranges of
// versions, and each range keeps its point with the highest loss.
void RunHistory::Thin() {
  constexpr size_t kThird = kMaxPoints / 3;
  const auto recent = points_.end() - kThird;
  const uint64_t width = std::bit_ceil(recent->version / kThird + 1);
  const auto range = [width](const CurvePoint& point) {
    return (point.version + width - 1) / width;
  };
  auto kept = points_.begin();
  for (auto point = kept + 1; point != recent; ++point) {
    if (range(*point) != range(*kept)) {
      *++kept = *point;
      continue;
    }
    const double eval_loss = std::fmax(kept->eval_loss, point->eval_loss);
    auto set_losses =
        (eval_loss == point->eval_loss ? point : kept)->set_losses;
    auto site_losses = (kept->site_losses.empty() ? point : kept)->site_losses;
    if (point->train_loss > kept->train_loss) *kept = *point;
    kept->site_losses = std::move(site_losses);
    kept->set_losses = std::move(set_losses);
    kept->eval_loss = eval_loss;
  }
  points_.erase(kept + 1, recent);
}

nlohmann::json RunHistory::ToJson() const {
  using Json = nlohmann::json;
  Json points = Json::array();
  for (const CurvePoint& p : points_) {
    points.push_back({p.version, p.fragment, p.round, p.tokens, p.time,
                      p.seconds, p.tokens_per_second, p.train_loss, p.eval_loss,
                      p.norm, p.lr});
    if (p.set_losses.empty() && p.site_losses.empty()) continue;
    points.back().push_back(p.set_losses);
    if (!p.site_losses.empty()) points.back().push_back(p.site_losses);
  }
  Json events = Json::array();
  for (const NotableEvent& event : events_) {
    events.push_back({{"warning", event.warning},
                      {"text", event.text},
                      {"time", event.time}});
  }
  // The file has a track for each part, and the last one is the round's.
  Json fragments(joiner_.parts() - 1, Json{kNotKnown, 0, kNotKnown, 0});
  for (const auto& [index, track] : fragments_) {
    fragments.push_back({track.since, track.tokens, track.loss, track.norm,
                         track.lr_sum, track.steps, track.updates});
  }
  Json workers = Json::object();
  for (const auto& [name, curve] : workers_)
    workers[name] = {{"sequence", curve.sequence}, {"losses", curve.losses}};
  return {{"run", run_},
          {"lineage", lineage_},
          {"whole_rounds", joiner_.parts() > 1},
          {"sequence", sequence_},
          {"revision", revision_},
          {"version", version_},
          {"open_eval",
           {eval_.slices_left, eval_.tokens, eval_.loss_sum, eval_.slice_sets,
            eval_.sets}},
          {"fragments", std::move(fragments)},
          {"points", std::move(points)},
          {"workers", std::move(workers)},
          {"events", std::move(events)}};
}

RunHistory RunHistory::FromJson(const nlohmann::json& json) {
  RunHistory history;
  history.run_ = json.at("run");
  history.lineage_ = json.at("lineage");
  history.position_ = history.sequence_ = IntegerOf(json.at("sequence"));
  history.revision_ = IntegerOf(json.at("revision"));
  history.version_ = IntegerOf(json.at("version"));
  const nlohmann::json& eval = json.at("open_eval");
  history.eval_ = {IntegerOf(eval.at(0)), IntegerOf(eval.at(1)),
                   FigureOf(eval.at(2))};
  // Releases before 0.4.0 have no named sets.
  if (eval.size() > 3) {
    eval.at(3).get_to(history.eval_.slice_sets);
    for (const auto& [name, sum] : eval.at(4).items())
      history.eval_.sets[name] = {FigureOf(sum.at(0)), IntegerOf(sum.at(1))};
  }
  uint32_t index = 0;
  // Release 0.2.0 writes neither learning rates nor the workers' curves.
  for (const nlohmann::json& track : json.at("fragments")) {
    FragmentTrack& read = history.fragments_[index++];
    read = {FigureOf(track.at(0)), IntegerOf(track.at(1)),
            FigureOf(track.at(2)), FigureOf(track.at(3))};
    if (track.size() <= 4) continue;
    read.lr_sum = FigureOf(track.at(4));
    read.steps = IntegerOf(track.at(5));
    // Releases before 0.6.0 include the open round's updates in those sums.
    if (track.size() <= 6) continue;
    for (const auto& [name, sums] : track.at(6).items())
      read.updates[name] = {FigureOf(sums.at(0)), IntegerOf(sums.at(1))};
  }
  const nlohmann::json workers =
      json.value("workers", nlohmann::json::object());
  for (const auto& [name, curve] : workers.items()) {
    WorkerCurve& read = history.workers_[name];
    read.sequence = IntegerOf(curve.at("sequence"));
    for (const nlohmann::json& loss : curve.at("losses"))
      read.losses.push_back(FigureOf(loss));
  }
  if (json.value("whole_rounds", false) && index > 1) {
    FragmentTrack whole = history.fragments_[index - 1];
    for (uint32_t f = 0; f + 1 < index; ++f)
      whole.norm = std::hypot(whole.norm, history.fragments_[f].norm);
    history.fragments_ = {{0, whole}};
    history.joiner_ = RoundJoiner(index);
    // A part has one record for each worker, and a few of its own.
    history.position_ -= std::min<uint64_t>(history.position_,
                                            index * (64 + 2 * workers.size()));
  }
  for (const nlohmann::json& p : json.at("points")) {
    history.points_.push_back(
        {IntegerOf(p.at(0)), IntegerOf<uint32_t>(p.at(1)), IntegerOf(p.at(2)),
         IntegerOf(p.at(3)), FigureOf(p.at(4)), FigureOf(p.at(5)),
         FigureOf(p.at(6)), FigureOf(p.at(7)), FigureOf(p.at(8)),
         FigureOf(p.at(9)), p.size() > 10 ? FigureOf(p.at(10)) : kNotKnown});
    if (p.size() <= 11) continue;
    for (const auto& [name, loss] : p.at(11).items())
      history.points_.back().set_losses[name] = FigureOf(loss);
    if (p.size() <= 12) continue;
    for (const auto& [name, loss] : p.at(12).items())
      history.points_.back().site_losses[name] = FigureOf(loss);
  }
  for (const nlohmann::json& event : json.at("events")) {
    history.events_.push_back(
        {event.at("warning"), event.at("text"), FigureOf(event.at("time"))});
  }
  return history;
}

}  // namespace diloco
