// Derives the values of the keys that are set to `auto`. They follow from the
// batch, the interval, the number of workers and the length of the run.
// docs/algorithm.md states the rules and links to the evidence.
#ifndef COORDINATOR_CONFIG_DERIVED_H_
#define COORDINATOR_CONFIG_DERIVED_H_

#include <cstdint>
#include <string>
#include <vector>

#include "coordinator/config/config.h"
#include "coordinator/config/section_checks.h"

namespace diloco {

inline constexpr char kBetasKey[] = "train.optimizer.betas";
inline constexpr char kWeightDecayKey[] = "train.optimizer.weight_decay";
inline constexpr char kFlattenKey[] = "sync.flatten";
inline constexpr char kOuterLrKey[] = "outer.lr";
inline constexpr char kOuterMomentumKey[] = "outer.momentum";
// The keys are derived in this order, since a later one may depend on earlier
// ones.
inline constexpr const char* kDerivedKeys[] = {
    kFlattenKey, kOuterMomentumKey, kOuterLrKey, kBetasKey, kWeightDecayKey};
// The key by which a run's settings record RunSettings::flatten_by_role.
inline constexpr char kFlattenRuleKey[] = "sync.flatten_rule";

// Returns a Value that accepts `auto` for `key`, as well as all that `value`
// accepts. It prints the derived value rather than `auto`.
Value OrDerived(Value value, const char* key, RunConfig* config);

// Sets the interval with which `sync.interval: auto` starts.
void ResolveInterval(RunConfig& config);

// Returns the number of outer steps in the run with `workers` workers.
uint64_t OuterStepsOf(const RunConfig& config, uint32_t workers);

// Returns whether the outer optimiser sets its own step length, as Adam does.
bool IsAdaptive(const RunConfig& config);

// Returns the factor by which the outer step multiplies an update that is the
// same in every round.
double OuterGain(const RunConfig& config);

// Derives `key`, one of kDerivedKeys, for `workers` workers. Stores the value
// in `config`, and the reason for it in `config.derived`.
void Derive(const std::string& key, uint32_t workers, RunConfig& config);

// Gives each `auto` key of a run file its value. A run that exists in
// `state_dir` keeps the values that it began with, whatever has changed since
// in the file or in the rules. It also keeps its rule of flattening.
void ResolveDerived(const RunFile& file, const std::string& state_dir);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_DERIVED_H_
