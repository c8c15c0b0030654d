#include "coordinator/start/fork_plan.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "absl/strings/str_format.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "common/data/fingerprint.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/leased_files.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/core/evolve_data.h"
#include "coordinator/start/run_options.h"
#include "coordinator/start/stored_run.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/versions/lineage_id.h"

namespace diloco {
namespace {

// A branch that is shorter than this many join ramps gets a warning.
constexpr uint64_t kRampsInABranch = 5;

struct Trunk : StoredRun {
  // The leased files; empty unless the data is leased.
  std::vector<DataFile> files = {};
};

absl::Status ReadLeasedFiles(FileSystem* fs, const std::string& dir,
                             Trunk& trunk) {
  SettingValues settings = trunk.stage.values;
  if (trunk.created.empty())
    return absl::DataLossError(
        JoinPath(dir, kSettingsFile) +
        " is missing or empty; put it back from a backup");
  if (settings["data.assignment"] != "leased") return absl::OkStatus();
  if (settings.contains("data.text")) {
    ASSIGN_OR_RETURN(const RunText text, LoadRunText(fs, SavedTextDir(dir)));
    if (Sha256(text.json).ToHex() != settings["data.text"])
      return absl::DataLossError(
          SavedTextDir(dir) +
          " is not the recipe that the run began with; put that back");
    trunk.files = PiecesAsFiles(text.recipe, /*seq_len=*/1);
    return absl::OkStatus();
  }
  ASSIGN_OR_RETURN(const std::string path, SavedManifest(fs, dir));
  ASSIGN_OR_RETURN(const DatasetManifest manifest, ReadManifest(fs, path));
  if (Sha256(ReadFile(fs, path).value_or("")).ToHex() !=
      settings["data.manifest"])
    return absl::DataLossError(
        path + " is not the manifest that the run began with; put that back");
  ASSIGN_OR_RETURN(trunk.files,
                   FilesToLease(manifest, /*vocab=*/0, /*seq_len=*/1));
  return absl::OkStatus();
}

// Returns the first of `keys` whose value differs, or "".
std::string FirstDifference(SettingValues a, SettingValues b,
                            std::initializer_list<const char*> keys) {
  for (const char* key : keys) {
    if (a[key] != b[key]) return key;
  }
  return "";
}

// A map from the trunk's numbers of leased files to the fork's.
using FileMap = std::map<uint32_t, uint32_t>;

FileMap MapFiles(const Trunk& trunk, const RunConfig& config) {
  std::vector<Digest> digests;
  digests.reserve(trunk.files.size());
  for (const DataFile& file : trunk.files) digests.push_back(file.digest);
  const std::vector<uint32_t> numbers =
      FileNumbers(MakePolicy(config), digests);
  FileMap map;
  for (uint32_t i = 0; i < numbers.size(); ++i) {
    if (numbers[i] > 0) map[i] = numbers[i] - 1;
  }
  return map;
}

// Returns the trunk's files whose positions the fork does not keep.
std::vector<uint64_t> TrainedFiles(const Trunk& trunk, bool keeps_data,
                                   const FileMap& kept) {
  const DataState& data = trunk.state.data;
  std::set<uint64_t> files(data.trained_files.begin(),
                           data.trained_files.end());
  for (uint32_t i = 0; i < trunk.files.size(); ++i) {
    if (data.files.contains(i) && !(keeps_data && kept.contains(i)))
      files.insert(Fingerprint(trunk.files[i].digest));
  }
  for (const auto& [name, worker] : trunk.state.workers) {
    for (const DrawPlan::Use& use : SourceUses(worker)) {
      if (use.drawn > 0 && !keeps_data)
        files.insert(use.source.files.begin(), use.source.files.end());
    }
  }
  return {files.begin(), files.end()};
}

void KeepLeasedData(State state, const FileMap& files, RunContinued& fact) {
  for (const auto& [name, worker] : state.workers) {
    // Other fragments may have taken data that the first has not yet settled.
    UpdateValue reached;
    reached.tokens = reached.data_end = worker.data_end;
    if (state.fragments.size() > 1) SettleData(state, name, reached);
    RevokeData(state, name);
  }
  for (const auto& [file, place] : state.data.files) {
    if (files.contains(file))
      fact.leased.push_back({files.at(file), place.epoch, 0, place.next});
  }
  for (const DataRange& range : state.data.returned) {
    if (files.contains(range.file))
      fact.returned.push_back(
          {files.at(range.file), range.epoch, range.first, range.count});
  }
}

RunContinued Continuation(const Trunk& trunk, bool keeps_data,
                          const FileMap& files) {
  const State& state = trunk.state;
  RunContinued fact = {.run = state.run,
                       .version = ThetaVersion(state),
                       .schedule_from = trunk.stage.schedule.begin_tokens,
                       .sources = state.data.sources};
  for (const FragmentState& fragment : state.fragments)
    fact.fragments.push_back(
        {fragment.folded_tokens, fragment.last_round, fragment.undone_rounds});
  // A later eviction holds too, since the fork has the same credentials.
  for (const auto& [name, newest] : trunk.newest.workers) {
    RunContinued::Worker& kept = fact.workers.emplace_back();
    kept = {name, newest.membership == Membership::kEvicted};
    if (!state.workers.contains(name)) continue;
    const WorkerState& worker = state.workers.at(name);
    kept.rounds_folded = worker.rounds_folded;
    kept.tokens_folded = worker.tokens_folded;
    for (const uint32_t file : worker.data.files) {
      if (files.contains(file)) kept.files.push_back(files.at(file));
    }
    std::ranges::sort(kept.files);
    if (!keeps_data || (!trunk.files.empty() && worker.stages.empty()))
      continue;
    kept.data_end = worker.data_end;
    kept.stages = worker.stages;
  }
  if (keeps_data) KeepLeasedData(state, files, fact);
  return fact;
}

// Gives the `auto` keys the trunk's values, which suit its outer state.
void KeepDerived(const Trunk& trunk, RunConfig& config) {
  if (!FirstDifference(
           trunk.run_file, ParseSettings(SettingsText(config)),
           {"sync.preset", "sync.up", "outer.rule", "train.optimizer.name"})
           .empty())
    return;
  SettingValues values = trunk.stage.values;
  RunFileExtras extras;
  FieldTable table = RunFileTable(&config, &extras, ".");
  for (const char* key : kDerivedKeys) {
    if (config.derived.contains(key)) table.Assign(key, values[key]);
  }
  config.sync.flatten_by_role =
      config.sync.flatten && config.model.named_tensors &&
      (values[kFlattenKey] == "false" || values.contains(kFlattenRuleKey));
}

// Returns the settings for a straight line from the version's learning rate to
// the final one.
absl::StatusOr<SettingValues> Cooldown(const Trunk& trunk,
                                       const RunConfig& config,
                                       uint64_t tokens) {
  if (config.model.HasOwnLoop()) {
    return absl::InvalidArgumentError(
        "a Python loop sets its own learning rate. Use --restart-schedule and "
        "a larger train.tokens instead, and give the script a schedule without "
        "warm-up");
  }
  const State& state = trunk.state;
  const TrainSettings& train = config.train;
  // The fork's file may have another length, which does not move the version.
  SettingValues values = ParseSettings(SettingsText(config));
  values["train.tokens"] = absl::StrCat(trunk.stage.schedule.end_tokens);
  const double lr = ScheduleOf(values, state).rate;
  if (lr <= 0) {
    return absl::InvalidArgumentError(
        "the learning rate is 0 at this version; choose one between the "
        "warm-up and the decay");
  }
  return SettingValues{
      {"train.tokens", absl::StrCat(state.folded_tokens + tokens)},
      {kRateKey, absl::StrFormat("%.6e", lr)},
      {"train.schedule.shape", "linear"},
      {"train.schedule.warmup_tokens", "0"},
      {"train.schedule.min_lr",
       absl::StrFormat("%.6f", std::min(1.0, train.min_lr * train.lr / lr))}};
}

// Holds the values that a fork has instead of its run file's. A later restart
// of the schedule takes back those in `cooldown`.
struct ForkChanges {
  SettingValues inherited, cooldown;
};

absl::StatusOr<RunConfig> WithChanges(const RunConfig& config,
                                      ForkChanges changes) {
  changes.cooldown.merge(changes.inherited);
  return ChangeSettings(config, changes.cooldown);
}

absl::StatusOr<ForkChanges> ChangesOfFork(const ForkRequest& request,
                                          const Trunk& trunk,
                                          const RunConfig& config) {
  ForkChanges changes = {OverridingValues(trunk, config), {}};
  for (const auto& [key, before] : trunk.state.settings.before_cooldown) {
    const auto kept = changes.inherited.find(key);
    if (kept == changes.inherited.end()) continue;
    if (!request.restart_schedule) changes.cooldown.insert(*kept);
    kept->second = before;
  }
  if (request.cooldown_tokens == 0) return changes;
  ASSIGN_OR_RETURN(const RunConfig continued, WithChanges(config, changes));
  ASSIGN_OR_RETURN(changes.cooldown,
                   Cooldown(trunk, continued, request.cooldown_tokens));
  return changes;
}

// Returns the state in which the fork's first coordinator will find it.
absl::StatusOr<State> FirstState(const Trunk& trunk, const ForkPlan& plan) {
  RunCreated created;
  created.run = plan.config.run;
  created.fragments.resize(trunk.state.fragments.size());
  State state;
  RETURN_IF_ERROR(Evolve(state, created));
  for (const Fact& record : plan.records)
    RETURN_IF_ERROR(Evolve(state, record));
  return state;
}

// The journal has these changes, so they outlast the fork's unchanged run file.
absl::Status RecordChanges(FileSystem* fs, const SettingValues& changes,
                           const std::string& by, const std::string& reason,
                           const Trunk& trunk, ForkPlan& plan) {
  ASSIGN_OR_RETURN(const CoordinatorOptions options,
                   OptionsOfRun(fs, plan.config));
  const Settings settings(
      {0, options.policy, options.settings, options.settings_text},
      options.changes);
  ASSIGN_OR_RETURN(const State fork, FirstState(trunk, plan));
  const absl::StatusOr<SettingsEvent> event =
      settings.Plan(fork, changes, by, reason);
  if (absl::IsAlreadyExists(event.status())) return absl::OkStatus();
  RETURN_IF_ERROR(event.status());
  plan.records.emplace_back(ToFact(*event, fork));
  return absl::OkStatus();
}

// Makes `request` restart the schedule if the fork's file extends the run and
// needs that. Returns the values that fit the new schedule to the extension.
absl::StatusOr<SettingValues> RestartIfExtended(const Trunk& trunk,
                                                const RunConfig& file,
                                                ForkRequest& request) {
  if (request.restart_schedule || request.keep_rate ||
      request.cooldown_tokens > 0)
    return SettingValues();
  const auto continued = [&]() -> absl::StatusOr<RunConfig> {
    ASSIGN_OR_RETURN(const ForkChanges changes,
                     ChangesOfFork(request, trunk, file));
    return WithChanges(file, changes);
  };
  ASSIGN_OR_RETURN(const RunConfig held, continued());
  if (!NeedsNewSchedule(trunk.stage, held.train.tokens)) return SettingValues();
  request.restart_schedule = true;
  ASSIGN_OR_RETURN(const RunConfig longer, continued());
  SettingValues fitted = FittedToExtension(
      trunk.stage, ParseSettings(SettingsText(longer)), longer.join.workers());
  // The values that the fork's file changes come first.
  const SettingValues own = ParseSettings(SettingsText(file));
  std::erase_if(fitted, [&](const auto& entry) {
    return !FirstDifference(trunk.run_file, own, {entry.first.c_str()}).empty();
  });
  return fitted;
}

// This may set `request.restart_schedule`.
absl::Status PlanContinuation(FileSystem* fs, ForkRequest& request,
                              const Trunk& trunk, ForkPlan& plan) {
  plan.lineage = RelatedLineageId(trunk.newest.lineage);
  plan.first_tokens = trunk.state.folded_tokens;
  KeepDerived(trunk, plan.config);
  ASSIGN_OR_RETURN(const SettingValues fitted,
                   RestartIfExtended(trunk, plan.config, request));
  ASSIGN_OR_RETURN(const ForkChanges changes,
                   ChangesOfFork(request, trunk, plan.config));
  ASSIGN_OR_RETURN(const RunConfig unfitted, WithChanges(plan.config, changes));
  ASSIGN_OR_RETURN(const RunConfig config, ChangeSettings(unfitted, fitted));
  if (config.train.tokens <= plan.first_tokens) {
    return absl::InvalidArgumentError(absl::StrCat(
        "train.tokens ", config.train.tokens, " is not more than the ",
        plan.first_tokens, " of version ", request.version,
        "; it counts the trunk's tokens too, so raise it in the fork's file",
        changes.inherited.contains("train.tokens")
            ? ". That value is the trunk's own, which holds until the file has "
              "a new one"
            : ""));
  }
  if (request.restart_schedule)
    RETURN_IF_ERROR(CheckScheduleFits(config.train, plan.first_tokens));

  const SettingValues own = ParseSettings(SettingsText(config));
  const std::string reorders =
      config.model.HasOwnLoop()
          ? ""
          : FirstDifference(trunk.stage.values, own,
                            {"data.assignment", "data.seq_len", "run.seed"});
  if (!reorders.empty()) {
    plan.warning = absl::StrCat(
        reorders,
        " differs from the trunk's, so the data starts again in another order, "
        "and the trunk's files would repeat. Give the workers new files");
  }
  const FileMap files = MapFiles(trunk, config);
  plan.trained_files = TrainedFiles(trunk, reorders.empty(), files);
  if (reorders.empty() && config.data.text != nullptr &&
      files.size() < std::min(trunk.files.size(), config.data.files->size())) {
    plan.warning =
        "data.text replaces data of the trunk. An entry with other files or "
        "options starts from its beginning, so documents that the trunk "
        "trained on can repeat, or be held out for validation";
  }
  RunContinued fact = Continuation(trunk, reorders.empty(), files);
  if (request.restart_schedule || request.cooldown_tokens > 0) {
    fact.schedule_from = plan.first_tokens;
  } else if (request.keep_rate ||
             FirstDifference(trunk.stage.values, own, {"train.tokens"})
                 .empty()) {
    fact.progress = trunk.stage.schedule.progress;
  }
  fact.same_text =
      reorders.empty() &&
      FirstDifference(trunk.stage.values, own,
                      {"data.manifest", "data.text", "data.mixture"})
          .empty();
  plan.records.emplace_back(std::move(fact));
  for (const auto& [piece, shard] : trunk.state.data.shards) {
    if (files.contains(piece))
      plan.records.emplace_back(
          TextPrepared{"", {files.at(piece), shard.tokens, shard.fingerprint}});
  }
  RETURN_IF_ERROR(RecordChanges(fs, changes.inherited, request.by,
                                "as in the trunk", trunk, plan));
  RETURN_IF_ERROR(
      RecordChanges(fs, fitted, request.by, "a new schedule", trunk, plan));
  return RecordChanges(fs, changes.cooldown, request.by, kCooldownReason, trunk,
                       plan);
}

void PlanFreshStart(const Trunk& trunk, ForkPlan& plan) {
  plan.lineage = RandomBytes(16);
  plan.trained_files = TrainedFiles(trunk, /*keeps_data=*/false, {});
  if (trunk.state.folded_tokens == 0) return;
  plan.warning =
      "the tokens, the warm-up and the data start again, so the same data "
      "would repeat. To keep their positions, fork with --continue";
}

absl::Status CompareWithTrunk(const ForkRequest& request, const Trunk& trunk,
                              ForkPlan& plan) {
  const SettingValues own = ParseSettings(SettingsText(plan.config));
  ASSIGN_OR_RETURN(const State first, FirstState(trunk, plan));
  const RunStage stage = StageOf(own, first);
  const bool cools = request.cooldown_tokens > 0;
  const AskedFor asked = {
      .rate = !FirstDifference(trunk.run_file, own, {kRateKey}).empty(),
      .restart = request.restart_schedule || !request.continues};
  // A cooldown's peak is the rate at the version, not what the file says.
  RunStage before = trunk.stage;
  if (cools && asked.rate) before.schedule.progress = 0;
  ASSIGN_OR_RETURN(plan.schedule, JudgeChange(before, stage, asked));
  // The workers of a branch begin with fresh optimisers.
  const uint64_t ramp = plan.config.join.ramp_steps;
  const uint64_t ramp_tokens =
      ramp * plan.config.train.batch_tokens *
      std::max<uint64_t>(1, trunk.state.workers.size());
  if (request.continues && stage.schedule.peak_rate > 0 &&
      stage.schedule.tokens + kRampsInABranch * ramp_tokens >
          stage.schedule.end_tokens) {
    plan.schedule.warnings.push_back(absl::StrCat(
        "each worker ramps up to this rate over its first ", ramp,
        " steps, which is about ", ramp_tokens,
        " of the branch's tokens; lower join.ramp_steps, or train longer"));
  }
  plan.values = stage.values;
  plan.trunk_values = trunk.stage.values;
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<ForkPlan> PlanFork(FileSystem* fs, const ForkRequest& request,
                                  const RunConfig& config) {
  ASSIGN_OR_RETURN(StoredRun stored,
                   ReadStoredRun(fs, request.trunk_dir, request.version));
  Trunk trunk = {std::move(stored)};
  // A plain fork needs these only to recognise the data later.
  const absl::Status read = ReadLeasedFiles(fs, request.trunk_dir, trunk);
  ForkPlan plan = {config};
  ForkRequest resolved = request;
  if (request.continues) {
    RETURN_IF_ERROR(read);
    RETURN_IF_ERROR(PlanContinuation(fs, resolved, trunk, plan));
  } else {
    PlanFreshStart(trunk, plan);
  }
  RETURN_IF_ERROR(CompareWithTrunk(resolved, trunk, plan));
  return plan;
}

}  // namespace diloco
