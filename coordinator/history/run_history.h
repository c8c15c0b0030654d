// Builds the curves and recent events of a run from its journal records. Their
// size is bounded, apart from the records of the open round.
#ifndef COORDINATOR_HISTORY_RUN_HISTORY_H_
#define COORDINATOR_HISTORY_RUN_HISTORY_H_

#include <cstdint>
#include <deque>
#include <map>
#include <string>
#include <vector>

#include "coordinator/core/facts.h"
#include "coordinator/history/figures.h"
#include "coordinator/history/notable_event.h"
#include "coordinator/history/round_joiner.h"
#include "nlohmann/json.hpp"

namespace diloco {

// Holds the figures of one version of the global model.
struct CurvePoint {
  uint64_t version = 0;
  uint32_t fragment = 0;
  uint64_t round = 0;
  uint64_t tokens = 0;  // The run's total so far.
  double time = kNotKnown;
  // The time since the fragment's previous version.
  double seconds = kNotKnown;
  double tokens_per_second = kNotKnown;
  double train_loss = kNotKnown;
  double eval_loss = kNotKnown;
  // The workers' mean pseudo-gradient norm, combined over all fragments.
  double norm = kNotKnown;
  double lr = kNotKnown;  // The mean inner learning rate of the round's steps.
  std::map<std::string, double> set_losses = {};  // The losses on eval.sets.
  // The losses on the sites' own validation data.
  std::map<std::string, double> site_losses = {};
};

// Returns the mean pseudo-gradient norm of a round's members.
double MeanNorm(const RoundClosed& closed);

// RunHistory is not thread-safe.
class RunHistory {
 public:
  // Beyond this many points, older ones are merged. Loss spikes survive the
  // merge.
  static constexpr size_t kMaxPoints = 12'000;
  static constexpr size_t kMaxEvents = 100;
  // Each worker's curve has the losses of its latest updates of fragment 0.
  static constexpr size_t kMaxWorkerLosses = 40;
  // Beyond this many curves, the least recently updated one is dropped.
  static constexpr size_t kMaxWorkerCurves = 512;
  // Each point has the validation losses of at most this many sites.
  static constexpr size_t kMaxSiteLosses = 16;

  // Adds the next journal record, whose number must be position() + 1. The
  // journal stores no times, so `time` is known only for records that are
  // observed as they are written. Returns the new records of whole rounds.
  std::vector<Fact> Add(const Fact& fact, double time);

  // A history may have been saved in mid-sync. After loading, its position is
  // therefore before sequence(), and it reads those records again.
  uint64_t position() const { return position_; }
  uint64_t sequence() const { return sequence_; }
  // Returns a number that changes whenever points() or events() do.
  uint64_t revision() const { return revision_; }
  // Returns the lineage in hexadecimal.
  const std::string& lineage() const { return lineage_; }
  // The points and the events are ordered from oldest to newest.
  const std::vector<CurvePoint>& points() const { return points_; }
  const std::deque<NotableEvent>& events() const { return events_; }

  // The status page and the history file share this form. FromJson throws
  // nlohmann::json::exception for anything else.
  nlohmann::json ToJson() const;
  static RunHistory FromJson(const nlohmann::json& json);

 private:
  struct FragmentTrack {
    // The time at which work on the fragment's next version began.
    double since = kNotKnown;
    // The figures of the fragment's latest closed round.
    uint64_t tokens = 0;
    double loss = kNotKnown;
    double norm = kNotKnown;
    double lr_sum = 0;
    uint64_t steps = 0;
    // The sum of the rates and the steps of each update in the open round.
    std::map<std::string, std::pair<double, uint64_t>> updates = {};
  };
  struct WorkerCurve {
    uint64_t sequence = 0;  // The record number of its latest update.
    std::deque<double> losses;
  };
  struct OpenEval {
    uint64_t slices_left = 0;
    uint64_t tokens = 0;
    double loss_sum = 0;
    // The name of each slice's set, and each set's sums of losses and tokens.
    std::vector<std::string> slice_sets = {};
    std::map<std::string, std::pair<double, uint64_t>> sets = {};
  };

  void Learn(const Fact& fact, double time);
  void Commit(const UpdateCommitted& update);
  void Close(const RoundClosed& closed);
  void Publish(const VersionPublished& published, double time);
  void Evaluate(const EvalReported& report);
  // Returns the last point that is not later than `version`, or null.
  CurvePoint* PointOf(uint64_t version);
  void Rewind(const LineageStarted& lineage);
  void Thin();

  std::string run_;
  std::string lineage_;
  RoundJoiner joiner_;
  uint64_t position_ = 0;
  uint64_t sequence_ = 0;
  uint64_t revision_ = 0;
  uint64_t version_ = 0;
  std::map<uint32_t, FragmentTrack> fragments_;
  OpenEval eval_;
  std::vector<CurvePoint> points_;
  std::map<std::string, WorkerCurve> workers_;
  std::deque<NotableEvent> events_;
};

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_RUN_HISTORY_H_
