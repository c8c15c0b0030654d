#include "coordinator/fork_plan.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_format.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/config/learning_rate.h"
#include "common/data/fingerprint.h"
#include "common/protocol/progress.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/leased_files.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/core/evolve_data.h"
#include "coordinator/core/round_policy.h"
#include "coordinator/offline/lineage_id.h"
#include "coordinator/run_options.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr char kCooldownReason[] = "cooldown";

struct Trunk {
  State state;  // It is the state in which the version became the newest.
  State newest;
  SettingValues settings;       // These were in force at the version.
  SettingValues run_file;       // These are from the coordinator's last start.
  std::vector<DataFile> files;  // It is empty unless the data is leased.
  // The trunk is a cooldown if it has these values from its own fork.
  SettingValues cooldown;
};

absl::Status ReadStates(FileSystem* fs, const ForkRequest& request,
                        Trunk& trunk) {
  const auto visit = [&](const Journal::Record& record) -> absl::Status {
    ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
    RETURN_IF_ERROR(Evolve(trunk.newest, fact));
    const auto* changed = std::get_if<SettingsChanged>(&fact);
    if (changed != nullptr && changed->reason == kCooldownReason &&
        trunk.newest.epoch == 0) {
      for (const SettingsChanged::Change& change : changed->changes) {
        if (change.key == "train.optimizer.lr" ||
            change.key.starts_with("train.schedule."))
          trunk.cooldown[change.key] = change.after;
      }
    }
    // After a rollback, a version's number is used again.
    if (ThetaVersion(trunk.newest) == request.version &&
        (!trunk.newest.started ||
         std::holds_alternative<VersionPublished>(fact)))
      trunk.state = trunk.newest;
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(Journal::Scan(fs, request.trunk_dir, visit).status());
  const uint64_t newest = ThetaVersion(trunk.newest);
  // The trunk itself would continue its newest version with all changes.
  if (request.version == newest) {
    trunk.state.settings = trunk.newest.settings;
    trunk.state.settings.in_force = trunk.newest.settings.accepted;
  }
  if (request.version <= newest && trunk.state.revision > 0)
    return absl::OkStatus();
  return absl::NotFoundError(absl::StrCat(
      "there is no version ", request.version, ": the newest is ", newest));
}

absl::Status ReadSettingsAndFiles(FileSystem* fs, const std::string& dir,
                                  Trunk& trunk) {
  ASSIGN_OR_RETURN(const std::string created,
                   ReadFile(fs, JoinPath(dir, kSettingsFile)));
  trunk.run_file = ParseSettings(
      ReadFile(fs, JoinPath(dir, kRunFileSettings)).value_or(created));
  trunk.settings = trunk.state.settings.in_force;
  trunk.settings.merge(ParseSettings(created));
  if (trunk.settings["data.assignment"] != "leased") return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::string path, SavedManifest(fs, dir));
  ASSIGN_OR_RETURN(const DatasetManifest manifest, ReadManifest(fs, path));
  if (Sha256(ReadFile(fs, path).value_or("")).ToHex() !=
      trunk.settings["data.manifest"])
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

// This maps the trunk's numbers of leased files to the fork's.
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
                       .schedule_from = state.settings.schedule_from};
  for (const FragmentState& fragment : state.fragments)
    fact.fragments.push_back({fragment.folded_tokens, fragment.last_round});
  // A later eviction holds too, since the fork has the same credentials.
  for (const auto& [name, newest] : trunk.newest.workers) {
    RunContinued::Worker& kept = fact.workers.emplace_back();
    kept = {name, newest.membership == Membership::kEvicted};
    if (!state.workers.contains(name)) continue;
    const WorkerState& worker = state.workers.at(name);
    kept.rounds_folded = worker.rounds_folded;
    for (const uint32_t file : worker.data.files) {
      if (files.contains(file)) kept.files.push_back(files.at(file));
    }
    std::ranges::sort(kept.files);
    if (!keeps_data || !trunk.files.empty()) continue;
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
  SettingValues values = trunk.settings;
  values.emplace(kFlattenKey, "false");
  RunFileExtras extras;
  FieldTable table = RunFileTable(&config, &extras, ".");
  for (const char* key : kDerivedKeys) {
    if (config.derived.contains(key)) table.Assign(key, values[key]);
  }
  config.sync.flatten_by_role =
      config.sync.flatten && config.model.named_tensors &&
      (values[kFlattenKey] == "false" || values.contains("sync.flatten_rule"));
}

// Returns the version's values of the keys that the two run files agree on.
// They differ from the files after a `set`, and before an accepted edit.
SettingValues KeptChanges(const Trunk& trunk, const RunConfig& config) {
  const SettingValues own = ParseSettings(SettingsText(config));
  SettingValues changes;
  for (const auto& [key, unused] : trunk.newest.settings.accepted) {
    if (trunk.settings.contains(key)) changes[key] = trunk.settings.at(key);
  }
  std::erase_if(changes, [&](const auto& change) {
    return change.first == "eval.shard" ||
           !FirstDifference(trunk.run_file, own, {change.first.c_str()})
                .empty();
  });
  return changes;
}

// Returns the settings for a straight line from the version's learning rate to
// the final one.
absl::StatusOr<SettingValues> Cooldown(const Trunk& trunk,
                                       const RunConfig& config,
                                       uint64_t tokens) {
  if (config.model.named_tensors) {
    return absl::InvalidArgumentError(
        "a Python loop sets its own learning rate. Use --restart-schedule and "
        "a larger train.tokens instead, and give the script a schedule without "
        "warm-up");
  }
  const State& state = trunk.state;
  Policy policy;
  SettingValues settings = trunk.settings;
  if (!absl::SimpleAtoi(settings["train.tokens"], &policy.train_tokens))
    return absl::DataLossError("the trunk's settings have no train.tokens");
  TrainSettings train = config.train;
  train.tokens = policy.train_tokens - state.settings.schedule_from;
  const double lr =
      LearningRate(train, ShareOfSchedule(std::max(
                              state.settings.progress_floor,
                              ProgressAt(policy, state, state.folded_tokens))));
  if (lr <= 0) {
    return absl::InvalidArgumentError(
        "the learning rate is 0 at this version; choose one between the "
        "warm-up and the decay");
  }
  return SettingValues{
      {"train.tokens", absl::StrCat(state.folded_tokens + tokens)},
      {"train.optimizer.lr", absl::StrFormat("%.6e", lr)},
      {"train.schedule.shape", "linear"},
      {"train.schedule.warmup_tokens", "0"},
      {"train.schedule.min_lr",
       absl::StrFormat("%.6f", std::min(1.0, train.min_lr * train.lr / lr))}};
}

// The journal has these changes, so they outlast the fork's unchanged run file.
absl::Status RecordChanges(FileSystem* fs, const SettingValues& changes,
                           const ForkRequest& request, const State& trunk,
                           ForkPlan& plan) {
  ASSIGN_OR_RETURN(const CoordinatorOptions options,
                   OptionsOfRun(fs, plan.config));
  const Settings settings(
      {0, options.policy, options.settings, options.settings_text},
      options.changes);
  State fork;
  fork.fragments = trunk.fragments;
  const absl::StatusOr<SettingsEvent> event = settings.Plan(
      fork, changes, request.by,
      request.cooldown_tokens > 0 ? kCooldownReason : "as in the trunk");
  if (absl::IsAlreadyExists(event.status())) return absl::OkStatus();
  RETURN_IF_ERROR(event.status());
  plan.records.emplace_back(ToFact(*event, fork));
  return absl::OkStatus();
}

absl::Status PlanContinuation(FileSystem* fs, const ForkRequest& request,
                              const Trunk& trunk, ForkPlan& plan) {
  plan.lineage = RelatedLineageId(trunk.newest.lineage);
  plan.first_tokens = trunk.state.folded_tokens;
  KeepDerived(trunk, plan.config);
  SettingValues changes = KeptChanges(trunk, plan.config);
  // A new schedule after a cooldown is the run file's again.
  std::erase_if(changes, [&](const auto& change) {
    return request.restart_schedule &&
           std::ranges::count(trunk.cooldown, change) > 0;
  });
  ASSIGN_OR_RETURN(RunConfig config, ChangeSettings(plan.config, changes));
  if (request.cooldown_tokens > 0) {
    ASSIGN_OR_RETURN(const SettingValues cooldown,
                     Cooldown(trunk, config, request.cooldown_tokens));
    for (const auto& [key, value] : cooldown) changes[key] = value;
    ASSIGN_OR_RETURN(config, ChangeSettings(plan.config, changes));
  }
  if (config.train.tokens <= plan.first_tokens) {
    return absl::InvalidArgumentError(absl::StrCat(
        "train.tokens ", config.train.tokens, " is not more than the ",
        plan.first_tokens, " of version ", request.version,
        "; it counts the trunk's tokens too, so raise it"));
  }
  if (request.restart_schedule)
    RETURN_IF_ERROR(CheckScheduleFits(config.train, plan.first_tokens));

  const SettingValues own = ParseSettings(SettingsText(config));
  const std::string reorders =
      config.model.named_tensors
          ? ""
          : FirstDifference(trunk.settings, own,
                            {"data.assignment", "data.seq_len", "run.seed"});
  if (!reorders.empty()) {
    plan.warning = absl::StrCat(
        reorders,
        " differs from the trunk's, so the data starts again in another order, "
        "and the trunk's files would repeat. Give the workers new files");
  }
  const FileMap files = MapFiles(trunk, config);
  plan.trained_files = TrainedFiles(trunk, reorders.empty(), files);
  RunContinued fact = Continuation(trunk, reorders.empty(), files);
  if (request.restart_schedule || request.cooldown_tokens > 0) {
    fact.schedule_from = plan.first_tokens;
  } else if (FirstDifference(trunk.settings, own, {"train.tokens"}).empty()) {
    const SettingsState& settings = trunk.state.settings;
    fact.progress =
        std::max(0.0, settings.progress_floor -
                          kProgressPerSchedule * settings.schedule_restarts);
  }
  fact.same_text =
      reorders.empty() && !request.restart_schedule &&
      trunk.state.guard.steady_rounds == GuardState::kRoundsToSettle &&
      FirstDifference(trunk.settings, own, {"data.manifest", "data.mixture"})
          .empty();
  plan.records.emplace_back(std::move(fact));
  return RecordChanges(fs, changes, request, trunk.state, plan);
}

}  // namespace

absl::StatusOr<ForkPlan> PlanFork(FileSystem* fs, const ForkRequest& request,
                                  const RunConfig& config) {
  Trunk trunk;
  RETURN_IF_ERROR(ReadStates(fs, request, trunk));
  // A plain fork needs these only to recognise the data later.
  const absl::Status read = ReadSettingsAndFiles(fs, request.trunk_dir, trunk);
  ForkPlan plan = {config};
  if (request.continues) {
    RETURN_IF_ERROR(read);
    RETURN_IF_ERROR(PlanContinuation(fs, request, trunk, plan));
    return plan;
  }
  plan.lineage = RandomBytes(16);
  plan.trained_files = TrainedFiles(trunk, /*keeps_data=*/false, {});
  if (trunk.state.folded_tokens > 0) {
    plan.warning =
        "the tokens, the warm-up and the data start again, so the same data "
        "would repeat. To keep their positions, fork with --continue";
  }
  return plan;
}

}  // namespace diloco
