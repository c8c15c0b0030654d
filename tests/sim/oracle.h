// What must hold in every simulated run, checked with each fact that becomes
// durable, each step and each answer. Sees everything: the facts of all lives
// of the coordinator, every update's content and the steps in it.
//
//   one version per fragment round, each one more than the one before
//   a version is the fold of its members, recomputed here from their content
//     with weights from the run's rule, bit for bit, across all restarts
//   what was durable once is still there after every restart
//   a step is folded into each fragment at most once, by the worker that made
//     it, with its tokens
//   a worker that leaves in good order has submitted each of its steps
//   where leases overlap, a round counts all tokens of its updates
//   an accepted update is in the fold of its round, or that is void; an
//     accepted part may be withdrawn only while its update lacks other parts
//   the ledger closes for each fragment: a step is folded, discarded, lost or
//     outstanding, and the journal's own ledger agrees
//   a round with enough updates closes at its deadline
//   where the data is leased, no window of it is folded twice in an epoch
//   who says that it holds a version holds its bits
//   a store has every retained version whole at the end (SimStore checks it);
//   a rollback or a restore continues from the model and outer state of its
//     version, and nothing that was trained before it is aggregated after it
#ifndef TESTS_SIM_ORACLE_H_
#define TESTS_SIM_ORACLE_H_

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "common/io/digest.h"
#include "common/tensor/layout.h"
#include "coordinator/core/ledger.h"
#include "coordinator/core/machine.h"
#include "coordinator/core/soft.h"
#include "tests/sim/round_parts.h"
#include "tests/sim/sim_trainer.h"
#include "tests/support/data_account.h"
#include "worker/transport/coordinator_port.h"

namespace diloco::sim {

class Oracle {
 public:
  // A rollback needs `keep_versions`.
  Oracle(const Policy& policy, Codec down, const Layout& layout,
         std::vector<float> initial_theta, bool keep_versions);

  // A new step of a worker: its number.
  uint64_t MakeStep(int worker, uint64_t tokens, absl::Duration took);
  // An update is about to be sent. `steps` are those it is made of.
  void Offered(int worker, const UpdateOffer& offer, const std::string& content,
               const StepIds& steps);
  void Settled(int worker, const UpdateOffer& offer,
               const UploadOutcome& outcome);
  void Holds(int worker, uint32_t fragment, uint64_t version,
             const Digest& digest);
  // In order; those seen before must be the same.
  void Durable(uint64_t sequence, const Fact& fact, Instant now);
  // Those of a new life that are known to be all of the one before.
  void Recovered(uint64_t last_sequence);
  void Restarted(Instant now);
  // The coordinator could not write for so long: deadlines wait meanwhile.
  void StoodStill(absl::Duration stall) { StandStill(soft_, stall); }
  // That wait is the coordinator's, and extends the round's deadline.
  void AwaitsValidation(int worker, uint32_t fragment, uint64_t round,
                        Instant now);
  void CheckDeadline(Instant now);
  // A crash or the loss of a disk took these from a worker, unless they were
  // sent before.
  void Lost(const StepIds& steps);
  void LeftInGoodOrder(int worker);
  // A checkpoint had these.
  void Found(const StepIds& steps);
  // A restore continues with a copy of the oracle from the time of the backup.
  // This tells the copy of the steps made since, which workers may still hold.
  void TakeStepsOf(const Oracle& later);
  // At the end of a run: the ledger. `outstanding` are in windows.
  void Close(const StepIds& outstanding);
  // Of the ledger, once it is closed: the time in which steps were made.
  struct Ledger {
    absl::Duration folded;
    absl::Duration discarded;  // By a verdict, a void round, the run's end.
    absl::Duration rejected;   // Likewise, in a run with `late: reject`.
    absl::Duration lost;
    absl::Duration outstanding;
    uint64_t updates = 0;       // That were folded, and
    uint64_t update_bytes = 0;  // the size of each.
  };
  const Ledger& ledger() const { return ledger_; }

  // The first thing that did not hold, in words with figures; empty: none.
  const std::string& broken() const { return broken_; }
  void Break(const std::string& what) {
    if (broken_.empty()) broken_ = what;
  }

  const State& state() const { return state_; }
  // Whether the model is far beyond the targets that the trainers pull it to.
  bool diverged() const { return diverged_; }
  uint64_t facts() const { return facts_.size(); }
  // Of the newest version, of all fragments together.
  Digest digest() const;
  // Tokens: made in all steps, and of those in a fold.
  uint64_t tokens_made() const { return tokens_made_; }
  uint64_t tokens_folded() const { return tokens_folded_; }

 private:
  struct StepRecord {
    int worker = 0;
    uint64_t tokens = 0;
    absl::Duration took;
    std::map<uint32_t, uint64_t> folded_in;  // Fragment, round.
    bool lost = false;
    bool outstanding = false;
  };
  struct Offer {
    UpdateOffer offer;
    std::vector<float> values;
    StepIds steps;
  };
  // Fragment, round, worker.
  using Key = std::tuple<uint32_t, uint64_t, std::string>;
  struct Version {
    uint64_t round = 0;
    std::vector<float> theta, momentum, residual;
    double length = 0;
  };
  struct Fragment {
    int64_t first = 0;
    int64_t elements = 0;
    std::vector<MergeTensor> tensors;
    std::vector<Digest> digests;    // By version.
    std::vector<Version> versions;  // Likewise, with `keep_versions`.
    std::map<uint64_t, RoundClosed> closed;
    // Of the round that was closed last: what it was leased and had received.
    std::map<std::string, Lease> leases;
    std::map<std::string, StoredUpdate> committed;
    uint32_t steps = 0;
    // The relative length of the updates in the momentum, now and after each
    // round that this fragment has decided.
    double length = 0;
    std::map<uint64_t, double> length_after;
  };

  void OnWithdrawn(const UpdateWithdrawn& withdrawn);
  void OnClosed(const RoundClosed& closed);
  void CheckOuterStep(const RoundClosed& closed);
  void OnPublished(const VersionPublished& published);
  void KeepVersion(Fragment& of, uint64_t round);
  void OnLineage(const LineageStarted& started);
  // What the merge rule makes of each input's weight, tensor by tensor.
  std::vector<std::vector<double>> FactorsOf(
      const Fragment& of,
      const std::vector<std::pair<uint64_t, const std::vector<float>*>>& inputs)
      const;
  uint64_t WeightOf(const RoundClosed& closed, const RoundMember& member);
  void FoldSteps(const RoundClosed& closed, const RoundMember& member);
  void CheckAccounts();

  const Policy policy_;
  const Codec down_;
  const bool keep_versions_;
  std::vector<float> theta_;
  std::vector<float> momentum_;
  std::vector<float> residual_;  // Of the downlink.
  State state_;
  RoundParts parts_;
  std::set<Key> withdrawn_;  // Until they are committed again.
  Soft soft_;                // The instants that deadlines run from.
  std::vector<Fact> facts_;  // By sequence number, from 1.
  diloco::Ledger accounts_;  // Of the same facts.
  DataAccount data_;         // Likewise, where the data is leased.
  std::vector<Fragment> fragments_;
  std::map<uint64_t, StepRecord> steps_;
  std::map<std::pair<Key, Digest>, Offer> offers_;
  std::map<Key, Digest> accepted_;  // What workers were told.
  uint64_t next_step_ = 0;
  uint64_t last_past_step_ = 0;  // The last one before this lineage.
  bool diverged_ = false;
  uint64_t tokens_made_ = 0;
  uint64_t tokens_folded_ = 0;
  Ledger ledger_;
  std::string broken_;
};

}  // namespace diloco::sim

#endif  // TESTS_SIM_ORACLE_H_
