// `dilococtl fork`: a new run from theta and momentum of another one.
#include <algorithm>
#include <array>
#include <cstdio>
#include <set>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/recipe.h"
#include "common/model/checkpoint_layout.h"
#include "common/model/fragments.h"
#include "common/tensor/layout.h"
#include "coordinator/cli/branch_file.h"
#include "coordinator/cli/change_settings.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/model_name.h"
#include "coordinator/cli/new_owner.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/cli/schedule_text.h"
#include "coordinator/cli/who.h"
#include "coordinator/config/config.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/store_config.h"
#include "coordinator/export/exports.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/start/fork_plan.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

absl::StatusOr<AccessCopy> AccessOfFork(const RunSource& trunk) {
  AccessCopy::Source source;
  source.dir = trunk.dir();
  source.recovery_key_dir = trunk.state_dir();
  if (!FileSystem::Posix()->Exists(JoinPath(trunk.dir(), kBackupMark)))
    source.current = trunk.dir();
  ASSIGN_OR_RETURN(AccessCopy access, AccessCopy::Read(source));
  if (!access.locks_out_operators()) return access;
  return absl::FailedPreconditionError(
      "a backup does not know later revocations; restore it with dilococtl "
      "restore --confirm, and fork the result");
}

// Leads the store of the new run; null if it has none.
absl::StatusOr<std::unique_ptr<StoreRun>> LeadNewStore(
    const std::string& run_file) {
  ASSIGN_OR_RETURN(const StoreSection section,
                   ReadStoreSection(FileSystem::Posix(), run_file));
  if (section.store.url.empty()) return nullptr;
  ASSIGN_OR_RETURN(
      std::unique_ptr<StoreRun> store,
      StoreRun::Open(section.store, section.state_dir, section.run));
  const auto check_empty = [&] {
    RETURN_IF_ERROR(CheckRestoreFinished(*store->bucket));
    return store->mirror->log().end().records() == 0
               ? absl::OkStatus()
               : absl::AlreadyExistsError(section.store.url +
                                          " holds a run; a fork is a new run, "
                                          "so give store.url another prefix");
  };
  RETURN_IF_ERROR(check_empty());
  RETURN_IF_ERROR(store->LeadIfIdle());
  RETURN_IF_ERROR(check_empty());
  return store;
}

absl::StatusOr<ForkRequest> RequestOf(const Invocation& invocation) {
  if (!invocation.Has("at") || !invocation.Has("config")) {
    return absl::InvalidArgumentError(
        "fork needs --at VERSION and --config FILE, the run file of the new "
        "run");
  }
  ForkRequest request;
  request.restart_schedule = invocation.Has("restart-schedule");
  request.keep_rate = invocation.Has("keep-rate");
  const auto schedules = std::ranges::count(
      std::array{invocation.Has("cooldown"), request.restart_schedule,
                 request.keep_rate},
      true);
  if (schedules > 1) {
    return absl::InvalidArgumentError(
        "choose one of --cooldown, --keep-rate and --restart-schedule");
  }
  request.continues = invocation.Has("continue") || schedules > 0;
  request.by = WhoAsks();
  return request;
}

// A fork numbers its versions from 0, and would replace or prune these exports.
absl::Status CheckNoExports(const RunConfig& config) {
  const auto names = FileSystem::Posix()->List(config.exports.dir);
  if (config.exports.every == 0 || !names.ok()) return absl::OkStatus();
  for (const std::string& name : *names) {
    if (!VersionOfExport(config.run, name).has_value()) continue;
    return absl::AlreadyExistsError(absl::StrCat(
        "the fork's exports would replace ", JoinPath(config.exports.dir, name),
        "; give it another export.dir or run.name"));
  }
  return absl::OkStatus();
}

// Lists the settings that differ from the trunk's or from the fork's run file.
void PrintSettings(const ForkPlan& plan) {
  std::set<std::string> recorded;
  for (const Fact& record : plan.records) {
    if (const auto* changed = std::get_if<SettingsChanged>(&record)) {
      for (const auto& change : changed->changes) recorded.insert(change.key);
    }
  }
  for (const auto& [key, value] : plan.values) {
    const auto old = plan.trunk_values.find(key);
    const bool differs = old != plan.trunk_values.end() && old->second != value;
    if (!differs && !recorded.contains(key)) continue;
    std::printf("  %s is %s (%s)\n", key.c_str(), Printable(value).c_str(),
                differs ? ("the trunk had " + Printable(old->second)).c_str()
                        : "as in the trunk");
  }
}

// `created` is null in a dry run.
void PrintPlan(const Invocation& invocation, const ForkPlan& plan,
               uint64_t version, const RunCreated* created) {
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["state"] = plan.config.state.dir;
    json["run"] = plan.config.run;
    if (created != nullptr) {
      json["lineage"] = ToHex(created->lineage);
      json["digest"] = created->fragments.back().digest.ToHex();
    }
    json["folded_tokens"] = plan.first_tokens;
    json["warning"] = plan.warning;
    AddSchedule(plan.schedule, json);
    json["settings"] = plan.values;
    std::printf("%s\n", JsonLine(json).c_str());
    return;
  }
  PrintSchedule(plan.schedule.schedule.text, plan.schedule.warnings);
  if (!plan.warning.empty()) std::printf("warning: %s\n", plan.warning.c_str());
  PrintSettings(plan);
  if (created == nullptr) {
    std::printf("dry run: nothing was changed\n");
    return;
  }
  std::printf("%s: run %s starts from model %s, version %lu\n",
              plan.config.state.dir.c_str(), created->run.c_str(),
              created->fragments.back().digest.Short().c_str(),
              static_cast<unsigned long>(version));
  if (plan.records.empty()) return;
  std::printf("it continues at %s tokens, and admits the trunk's workers\n",
              FormatCount(plan.first_tokens).c_str());
}

// The fork may inherit its batch, which the plan of any cooldown shows.
absl::StatusOr<uint64_t> StepTokensOfFork(ForkRequest request,
                                          const RunConfig& config) {
  request.cooldown_tokens = std::min(config.train.tokens, kMaxTokens / 2);
  ASSIGN_OR_RETURN(const ForkPlan plan,
                   PlanFork(FileSystem::Posix(), request, config));
  ASSIGN_OR_RETURN(
      const uint64_t batch,
      ParseCount("cooldown", plan.values.at("train.batch_tokens")));
  return batch * config.join.workers();
}

// Copies a file of the trunk's `inputs` to the fork's, if the trunk has it.
absl::Status InheritInputFile(const std::string& trunk, const RunConfig& fork,
                              const std::string& name) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string path = JoinPath(RunInputsDir(trunk), name);
  if (!fs->Exists(path)) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::string content, ReadFile(fs, path));
  return WriteFileAtomic(fs, JoinPath(RunInputsDir(fork.state.dir), name),
                         content);
}

absl::Status InheritContext(const std::string& trunk, const RunConfig& fork) {
  FileSystem* const fs = FileSystem::Posix();
  SettingValues settings =
      ParseSettings(ReadFile(fs, JoinPath(trunk, kSettingsFile)).value_or(""));
  int64_t context = 0;
  if (!absl::SimpleAtoi(settings["data.seq_len"], &context)) context = 0;
  context = std::max(context, InheritedContext(fs, trunk));
  if (std::cmp_less_equal(context, fork.train.seq_len)) return absl::OkStatus();
  RETURN_IF_ERROR(fs->CreateDirs(RunInputsDir(fork.state.dir)));
  return WriteFileAtomic(fs, JoinPath(fork.state.dir, kInheritedContext),
                         absl::StrCat(context, "\n"));
}

// Writes the fork's `inputs` into `dir`, which will be its state directory.
absl::Status WriteInputs(const ForkRequest& request, RunConfig fork,
                         const std::string& dir) {
  FileSystem* const fs = FileSystem::Posix();
  fork.state.dir = dir;
  if (!request.continues ||
      fs->Exists(JoinPath(request.trunk_dir, kTextDefaultsMark)))
    RETURN_IF_ERROR(MarkTextDefaults(fs, dir));
  RETURN_IF_ERROR(SaveRunInputs(fs, fork));
  // The checkpoint from which the trunk recorded its layout may be gone.
  RETURN_IF_ERROR(
      InheritInputFile(request.trunk_dir, fork, kCheckpointLayoutFile));
  RETURN_IF_ERROR(InheritContext(request.trunk_dir, fork));
  // The sites must not begin to validate on text that the trunk has trained on.
  return InheritInputFile(request.trunk_dir, fork, kSiteValidationName);
}

absl::Status MakeFork(const Invocation& invocation, ForkRequest request) {
  ASSIGN_OR_RETURN(const ModelName name,
                   ParseModelName("--at", invocation.Get("at")));
  ASSIGN_OR_RETURN(const auto source,
                   RunSource::Open(invocation.positional[0],
                                   request.continues ? RunSource::kSecrets
                                                     : RunSource::kObjects));
  request.trunk_dir = source->dir();
  const StoredDefaultsOf trunk = {source->dir(), request.continues
                                                     ? Relation::kContinuingFork
                                                     : Relation::kFreshFork};
  ASSIGN_OR_RETURN(const LoadedRun loaded,
                   LoadRunFile(invocation.Get("config"), trunk));
  for (const std::string& warning : loaded.warnings) {
    if (absl::StrContains(warning, "data.text: "))
      std::fprintf(stderr, "%s\n", warning.c_str());
  }
  ASSIGN_OR_RETURN(const ModelVersion model,
                   FindWholeModel(FileSystem::Posix(), source->dir(), name,
                                  source->bucket()));
  const uint64_t version = request.version = model.version;
  if (invocation.Has("cooldown")) {
    const auto step_tokens = [&] {
      return StepTokensOfFork(request, loaded.config);
    };
    ASSIGN_OR_RETURN(request.cooldown_tokens,
                     TokensOfFlag(invocation, "cooldown", step_tokens));
  }
  ASSIGN_OR_RETURN(const ForkPlan plan,
                   PlanFork(FileSystem::Posix(), request, loaded.config));
  const RunConfig& config = plan.config;
  RETURN_IF_ERROR(CheckNoExports(config));
  if (invocation.Has("dry-run")) {
    if (config.store.url.empty())
      RETURN_IF_ERROR(CheckForkIsNew(FileSystem::Posix(), config.state.dir));
    PrintPlan(invocation, plan, version, nullptr);
    return absl::OkStatus();
  }
  ASSIGN_OR_RETURN(const Layout layout,
                   ModelLayout(config.model, config.sync.fragments));
  const NewOwner owner(config.state.dir);
  ForkTarget target;
  target.state_dir = config.state.dir;
  target.run = config.run;
  target.settings_text = SettingsText(config);
  target.settings_digest = SettingsDigest(config);
  target.layout_digest = layout.ComputeDigest();
  target.codec_down = config.sync.down;
  target.fragments = config.sync.fragments;
  target.optimizer = config.outer.rule;
  target.trained_files = plan.trained_files;
  target.whole_rounds = config.sync.whole_rounds();
  target.records = plan.records;
  target.write_inputs = [&](const std::string& dir) {
    return WriteInputs(request, config, dir);
  };
  if (request.continues && config.security.tls != TlsMode::kOff) {
    ASSIGN_OR_RETURN(target.access, AccessOfFork(*source));
  }
  ASSIGN_OR_RETURN(const std::unique_ptr<StoreRun> store,
                   LeadNewStore(invocation.Get("config")));
  if (store != nullptr) target.store = store->leadership.get();
  ASSIGN_OR_RETURN(const RunCreated created,
                   Fork(FileSystem::Posix(), source->dir(), version, target,
                        plan.lineage, source->bucket()));
  if (store != nullptr) RETURN_IF_ERROR(store->SaveFiles());
  RETURN_IF_ERROR(owner.Apply());
  PrintPlan(invocation, plan, version, &created);
  std::fputs(target.access.Advice(config.state.dir).c_str(), stderr);
  return absl::OkStatus();
}

absl::Status RunFork(const Invocation& invocation) {
  ASSIGN_OR_RETURN(const ForkRequest request, RequestOf(invocation));
  FileSystem* const fs = FileSystem::Posix();
  const std::string run_file = invocation.Get("config");
  if (!request.continues || fs->Exists(run_file))
    return MakeFork(invocation, request);
  RETURN_IF_ERROR(WriteBranchFile(invocation.positional[0], run_file));
  absl::Status made = MakeFork(invocation, request);
  if (!made.ok() || invocation.Has("dry-run"))
    fs->Remove(run_file).IgnoreError();
  return made;
}

}  // namespace

CommandSpec ForkCommand() {
  CommandSpec command;
  command.name = "fork";
  command.summary = "start a new run from a version of this one";
  command.positional = {"[DIR]"};
  command.flags = {
      {"at", "VERSION", "version to start from (required)"},
      {"config", "FILE", "run file of the new run (required)"},
      {"continue", "", "keep the tokens, schedule, data position and workers"},
      {"cooldown", "N", "continue, and decay over N tokens or \"N steps\""},
      {"restart-schedule", "", "continue with a new warm-up and decay"},
      {"keep-rate", "",
       "continue, and train added tokens at the version's rate"},
      {"dry-run", "", kDryRunHelp}};
  command.details =
      "Copies the global model and outer state into the state.dir of FILE,\n"
      "a new or empty one. Then start a coordinator with FILE. Any setting\n"
      "except the model may differ. The run in DIR is not changed and can\n"
      "keep running. If FILE names a store, the new run goes there.\n"
      "\n"
      "A plain fork starts its tokens, warm-up and data again. For one that\n"
      "continues, FILE is written from the trunk's run file if it is "
      "missing.\n";
  command.details += kModelNameHelp;
  command.details += kRunSourceHelp;
  command.example =
      "  dilococtl fork state --at 40 --config lower-lr.yaml\n"
      "  dilococtl fork run.yaml --at 40 --cooldown 300M --config cool.yaml\n";
  command.run = RunFork;
  return command;
}

}  // namespace diloco
