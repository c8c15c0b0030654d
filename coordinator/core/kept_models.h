// The rule that says which versions of the whole model a run keeps. It follows
// from the journal alone, so the coordinator and the offline tools agree on it.
// VersionStore::FilesToKeep derives each fragment's files from these models.
#ifndef COORDINATOR_CORE_KEPT_MODELS_H_
#define COORDINATOR_CORE_KEPT_MODELS_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "coordinator/core/facts.h"

namespace diloco {

struct State;

// The journal stores these bits, so never renumber them.
enum KeepReason : uint32_t {
  kKeptPeriodically = 1,  // keep.every selects the model.
  kKeptByPin = 2,
  kKeptBeforeDecay = 4,
  kKeptAsBest = 8,       // No model has had a lower validation loss.
  kKeptForVerdict = 16,  // A verdict of the guards stands, and may name it.
  // The next two promise nothing. They hold a model that may soon gain one of
  // the other reasons.
  kKeptAsCandidate = 32,  // The model is being evaluated, or a guard trusts it.
  kKeptAsRecent = 64,     // The model is at most one round old.
  kKeptWithAllSites = 128,  // The later models lack a site's own data.
  kKeptForAnyReason = 255,
};

struct KeptModel {
  ModelVersion model;
  uint32_t reasons = 0;

  // The run has told its operator that the model stays, so its loss is a fault.
  bool promised() const {
    return (reasons & ~uint32_t{kKeptAsCandidate | kKeptAsRecent}) != 0;
  }
  // Whether nothing but keep.every promises the model.
  bool IsOnlyPeriodic() const {
    return (reasons & ~uint32_t{kKeptAsCandidate | kKeptAsRecent}) ==
           kKeptPeriodically;
  }
  // Returns the reasons that promise the model: every, pinned, decay, best,
  // verdict and all_sites.
  std::vector<std::string> ReasonNames() const;
  // Returns, for example, "version 48 (round 12; every, best)".
  std::string Describe() const;

  friend bool operator==(const KeptModel&, const KeptModel&) = default;
};

// The kept models, as a part of the run's durable state.
struct KeptModels {
  // The cadence of kept models; absent until a release that keeps whole models
  // has started the run.
  std::optional<Cadence> every;
  uint64_t last = 0;  // keep.last at the last start, or 0 if it is unknown.
  // The kept models, by version. Only a record changes a model in `lasting`.
  // The few in `moving` follow the losses, and are judged again after each of
  // them.
  std::map<uint64_t, KeptModel> lasting, moving;
  std::vector<uint64_t> rounds;  // The round of each fragment's version.
  struct Best {
    uint64_t version = 0;
    double loss = 0;
    uint64_t text = 0;  // Losses compare only on the same validation text.
    friend bool operator==(const Best&, const Best&) = default;
  };
  // It names a model in `moving`, unless release 0.9.0 or an earlier one has
  // made the last start.
  std::optional<Best> best;

  void Apply(const KeepChanged& change);
  // Whether `lasting` has the version for this reason.
  bool Has(uint64_t version, KeepReason reason) const {
    return lasting.contains(version) &&
           (lasting.at(version).reasons & reason) != 0;
  }
  // Returns each model once, oldest first.
  std::vector<KeptModel> All() const;
  // Returns the models that verify and backup must find.
  std::vector<KeptModel> Promised() const;
  bool Promises(const ModelVersion& model) const;

  friend bool operator==(const KeptModels&, const KeptModels&) = default;
};

// Returns the round that a model completes, or 0, if round `newest` has just
// published it and its fragments are from `rounds`.
uint64_t CompletedRound(const std::vector<uint64_t>& rounds, uint64_t newest);

// Evolve calls the first for a KeepChanged, and the second after each record.
absl::Status ChangeKept(State& state, const KeepChanged& fact);
void EvolveKeptModels(State& state, const Fact& fact);

// Returns the record that keeps the newest model, if `closing` is the first
// round to train beyond the share `decay_from` of the schedule.
struct OpenRound;
std::optional<KeepChanged> KeepBeforeDecay(const State& state,
                                           const OpenRound& closing,
                                           double decay_from);

}  // namespace diloco

#endif  // COORDINATOR_CORE_KEPT_MODELS_H_
