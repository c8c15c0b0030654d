#include "worker/simulate/simulate_command.h"

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_split.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/config/numbers.h"
#include "common/data/dataset_manifest.h"
#include "common/flags/arguments.h"
#include "common/io/pattern.h"
#include "coordinator/config/config.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/stored_defaults.h"
#include "coordinator/start/run_options.h"
#include "nlohmann/json.hpp"
#include "worker/limits.h"
#include "worker/runtime/shard_source.h"
#include "worker/simulate/simulated_run.h"
#include "worker/tools/tool.h"
#include "worker/train/torch_trainer.h"

namespace diloco {
namespace {

constexpr uint64_t kMaxWorkers = 1024;
constexpr char kRoundsFile[] = "rounds.json";
constexpr char kReportFile[] = "report.json";

struct Arguments {
  std::string config;
  std::string data;
  std::string dtype = "uint16";
  std::string out;
  std::string names;
  std::string speeds = "1";
  std::string links = "none";
  std::string coordinator_link = "none";
  std::string join;
  std::string leave;
  std::string kill;
  std::string decisions;
  std::string step_time = "1s";
  std::string back_after = "30s";
  std::string checkpoint_every = "5m";
  std::string device = "cpu";
  std::string log_level = "warning";
  double jitter = 0;
  double drop = 0;
  uint64_t workers = 0;
  uint64_t threads = 1;
  uint64_t micro_batch = 0;
};

void DeclareFlags(Arguments& a, CLI::App& command) {
  command.option_defaults()->take_last()->always_capture_default();
  command.add_option("--config", a.config, "the run file")->required();
  AddList(command, "--data", a.data,
          "comma-separated shards, or a directory with dataset.json; "
          "assigned to workers in turn; not with data.text");
  command.add_option("--dtype", a.dtype,
                     "id width of headerless shards: uint16 or uint32");
  command.add_option("--out", a.out, "output directory; must not exist")
      ->required();
  AddCount(
      command, "--workers", a.workers,
      "number of workers; 0 is one per name or shard, or else join.expected", 0,
      kMaxWorkers);
  AddList(command, "--names", a.names,
          "comma-separated worker names (default: w1,w2,...)");
  AddList(command, "--speeds", a.speeds,
          "relative worker speeds, such as 1,0.5; the last repeats");
  AddList(command, "--links", a.links,
          "worker links in bit/s with optional one-way latency, such as "
          "100M,10M/20ms; the last repeats; none is unlimited");
  command.add_option("--coordinator-link", a.coordinator_link,
                     "bit/s of the link that all workers share");
  command.add_option("--step-time", a.step_time,
                     "duration of an inner step at speed 1");
  AddReal(command, "--jitter", a.jitter,
          "share by which a step's duration varies at random, such as 0.1");
  AddReal(command, "--drop", a.drop,
          "probability that an update is dropped; its worker trains on from "
          "its own weights");
  AddList(command, "--join", a.join, "workers that start late, as NAME@ROUND");
  AddList(command, "--leave", a.leave,
          "workers that stop for good, as NAME@ROUND");
  AddList(command, "--kill", a.kill,
          "workers to kill, as NAME@ROUND, such as w3@5,w1@9");
  command.add_option("--back-after", a.back_after,
                     "time until a killed worker restarts");
  command.add_option("--decisions", a.decisions,
                     "state directory or backup whose rounds to replay");
  command.add_option("--checkpoint-every", a.checkpoint_every,
                     "time between worker checkpoints");
  AddCount(command, "--threads", a.threads,
           "compute threads, or auto; 1 is reproducible", 1, kMaxThreads,
           static_cast<uint64_t>(AutoThreads()));
  AddCount(command, "--micro-batch", a.micro_batch,
           "sequences per forward pass; 0 is the whole batch");
  command.add_option("--device", a.device, "auto, cpu, cuda or cuda:N");
  command.add_option("--log-level", a.log_level,
                     "debug, info, warning or error");
}

absl::Status FlagError(absl::string_view flag, absl::string_view what) {
  return absl::InvalidArgumentError(absl::StrCat("--", flag, ": ", what));
}

absl::StatusOr<absl::Duration> ParseTime(absl::string_view flag,
                                         const std::string& text) {
  absl::Duration value;
  const std::string error = ParseDurationWithUnit(text, &value);
  if (!error.empty()) return FlagError(flag, error);
  if (value <= absl::ZeroDuration()) return FlagError(flag, "must be positive");
  return value;
}

absl::StatusOr<sim::Line> ParseLine(absl::string_view flag,
                                    const std::string& text) {
  sim::Line line;
  if (text == "none") return line;
  const std::vector<std::string> parts = absl::StrSplit(text, '/');
  uint64_t rate = 0;
  std::string error = ParseCount(parts[0], &rate);
  if (error.empty() && rate == 0) error = "a link needs a rate";
  if (error.empty() && parts.size() == 2) {
    error = ParseDurationWithUnit(parts[1], &line.latency);
  }
  if (error.empty() && parts.size() > 2)
    error = "expected RATE or RATE/LATENCY";
  if (!error.empty()) return FlagError(flag, absl::StrCat(text, ": ", error));
  line.bits_per_second = static_cast<double>(rate);
  return line;
}

using WorkerRounds = std::vector<std::pair<std::string, uint64_t>>;

absl::StatusOr<WorkerRounds> ParseWorkerRounds(absl::string_view flag,
                                               const std::string& text) {
  WorkerRounds rounds;
  if (text.empty()) return rounds;
  for (const absl::string_view part : absl::StrSplit(text, ',')) {
    const std::vector<std::string> sides = absl::StrSplit(part, '@');
    uint64_t round = 0;
    if (sides.size() != 2 || !absl::SimpleAtoi(sides[1], &round) ||
        round == 0) {
      return FlagError(
          flag, absl::StrCat("\"", part,
                             "\" is not WORKER@ROUND, with rounds from 1 on"));
    }
    rounds.emplace_back(sides[0], round);
  }
  return rounds;
}

// Sets `field` of each worker that the flag names.
absl::Status SetRounds(absl::string_view flag, const std::string& text,
                       uint64_t sim::SimulatedWorker::*field,
                       std::vector<sim::SimulatedWorker>& workers) {
  ASSIGN_OR_RETURN(const WorkerRounds rounds, ParseWorkerRounds(flag, text));
  for (const auto& [name, round] : rounds) {
    const auto worker =
        std::ranges::find(workers, name, &sim::SimulatedWorker::name);
    if (worker == workers.end()) {
      return FlagError(flag, absl::StrCat("there is no worker ", name));
    }
    if (std::exchange((*worker).*field, round) != 0) {
      return FlagError(flag, absl::StrCat("names ", name, " twice"));
    }
  }
  return absl::OkStatus();
}

struct Shards {
  std::vector<std::string> paths;
  TokenFormat format = TokenFormat::kUint16;  // Of those without a header.
};

// The training shards.
absl::StatusOr<Shards> FindShards(FileSystem* fs, const Arguments& a) {
  const std::string manifest_path = JoinPath(a.data, kManifestName);
  Shards found;
  std::vector<std::string>& shards = found.paths;
  if (!fs->Exists(manifest_path)) {
    shards = SplitPaths(fs, a.data);
    if (shards.empty()) return FlagError("data", "names no shard");
    ASSIGN_OR_RETURN(found.format, ParseTokenFormat(a.dtype));
  } else {
    ASSIGN_OR_RETURN(const DatasetManifest manifest,
                     ReadManifest(fs, manifest_path));
    found.format = manifest.dtype;
    for (const DatasetManifest::Shard& shard : manifest.shards) {
      if (shard.split != "train") continue;
      shards.push_back(JoinPath(a.data, shard.file));
    }
    if (shards.empty()) {
      return absl::NotFoundError(
          absl::StrCat(manifest_path, " lists no training shard"));
    }
  }
  for (const std::string& shard : shards) {
    if (fs->Exists(shard)) continue;
    return FlagError("data", absl::StrCat(shard, " does not exist"));
  }
  return found;
}

// One value for each worker: the last of those given counts for the rest.
const std::string& At(const std::vector<std::string>& values, size_t i) {
  return values[std::min(i, values.size() - 1)];
}

// `recorded`: names that --names need not repeat.
absl::StatusOr<std::vector<sim::SimulatedWorker>> MakeWorkers(
    FileSystem* fs, const Arguments& a, const RunConfig& config,
    std::vector<std::string> recorded) {
  const bool leased = config.data.leased;
  if (a.data.empty() == config.data.texts.empty()) {
    return FlagError("data",
                     a.data.empty()
                         ? "is required, unless the run file has data.text"
                         : "cannot be combined with data.text; omit it");
  }
  ASSIGN_OR_RETURN(const Shards found,
                   a.data.empty() ? Shards() : FindShards(fs, a));
  const std::vector<std::string>& shards = found.paths;
  std::vector<std::string> names = std::move(recorded);
  if (!a.names.empty()) names = absl::StrSplit(a.names, ',');
  size_t count = a.workers;
  if (count == 0) count = names.empty() ? shards.size() : names.size();
  if (count == 0) count = config.join.workers();
  if (!names.empty() && names.size() != count) {
    return FlagError("names", absl::StrCat("has ", names.size(), " names for ",
                                           count, " workers"));
  }
  const std::vector<std::string> speeds = absl::StrSplit(a.speeds, ',');
  const std::vector<std::string> links = absl::StrSplit(a.links, ',');
  for (const auto& [flag, given] :
       {std::pair("speeds", speeds.size()), std::pair("links", links.size())}) {
    if (given <= count) continue;
    return FlagError(
        flag, absl::StrCat("has ", given, " values for ", count, " workers"));
  }
  std::vector<sim::SimulatedWorker> workers;
  for (size_t i = 0; i < count; ++i) {
    sim::SimulatedWorker& worker = workers.emplace_back();
    worker.name = names.empty() ? absl::StrCat("w", i + 1) : names[i];
    if (!absl::SimpleAtod(At(speeds, i), &worker.speed) ||
        !(worker.speed >= 1e-3 && worker.speed <= 1e3)) {
      return FlagError("speeds",
                       absl::StrCat(At(speeds, i), ", expected 0.001 to 1000"));
    }
    ASSIGN_OR_RETURN(worker.line, ParseLine("links", At(links, i)));
    if (shards.empty()) continue;
    // What is leased is leased of everything that everybody holds.
    worker.open_data = [fs, leased, dir = a.data,
                        path = shards[i % shards.size()], format = found.format,
                        name = worker.name] {
      return leased ? OpenDirectorySource(fs, dir, name)
                    : OpenShardSource(fs, path, format, name);
    };
  }
  RETURN_IF_ERROR(
      SetRounds("join", a.join, &sim::SimulatedWorker::join_round, workers));
  RETURN_IF_ERROR(
      SetRounds("leave", a.leave, &sim::SimulatedWorker::leave_round, workers));
  return workers;
}

absl::StatusOr<sim::SimulationOptions> MakeOptions(FileSystem* fs,
                                                   const Arguments& a,
                                                   const RunConfig& config) {
  sim::SimulationOptions options;
  ASSIGN_OR_RETURN(options.run, OptionsOfRun(fs, config));
  options.run.state_dir = JoinPath(a.out, "state");
  // An update that follows dropped ones spans several rounds, and is that
  // large.
  if (a.drop > 0) options.run.policy.screen_norm = 0;
  options.scratch = JoinPath(a.out, "scratch");
  if (fs->Exists(options.run.state_dir)) {
    return FlagError(
        "out",
        absl::StrCat(a.out, " has a run already: remove it, or name another"));
  }
  std::vector<std::string> recorded;
  if (!a.decisions.empty()) {
    ASSIGN_OR_RETURN(options.decisions, sim::Decisions::Read(fs, a.decisions));
    recorded = options.decisions->Workers();
  }
  ASSIGN_OR_RETURN(options.workers,
                   MakeWorkers(fs, a, config, std::move(recorded)));
  ASSIGN_OR_RETURN(options.coordinator,
                   ParseLine("coordinator-link", a.coordinator_link));
  if (options.coordinator.latency > absl::ZeroDuration()) {
    return FlagError("coordinator-link", "set the latency with --links");
  }
  ASSIGN_OR_RETURN(const WorkerRounds kills, ParseWorkerRounds("kill", a.kill));
  for (const auto& [worker, round] : kills) {
    options.kills.push_back({worker, round});
  }
  ASSIGN_OR_RETURN(options.step_time, ParseTime("step-time", a.step_time));
  for (const auto& [flag, share] :
       {std::pair("jitter", a.jitter), std::pair("drop", a.drop)}) {
    if (share >= 0 && share < 1) continue;
    return FlagError(
        flag, absl::StrCat(share, ", expected at least 0 and less than 1"));
  }
  options.jitter = a.jitter;
  options.drop = a.drop;
  ASSIGN_OR_RETURN(options.back_after, ParseTime("back-after", a.back_after));
  ASSIGN_OR_RETURN(options.checkpoint_every,
                   ParseTime("checkpoint-every", a.checkpoint_every));
  options.fs = fs;
  options.make_trainer = [a](const RunSettings& settings,
                             const Layout& layout) {
    return MakeTorchTrainer(settings.model, layout, settings.train,
                            {.threads = static_cast<int>(a.threads),
                             .micro_batch = static_cast<int64_t>(a.micro_batch),
                             .device = a.device});
  };
  options.on_round = [](const RoundRow& row) {
    absl::FPrintF(stderr, "%s\n", sim::SimulatedRoundLine(row));
  };
  options.on_note = [](const std::string& note) {
    absl::FPrintF(stderr, "%s\n", note);
  };
  options.stop_requested = [] { return ShutdownRequested(); };
  return options;
}

std::string ReportJson(const sim::SimulationReport& report) {
  nlohmann::ordered_json json;
  const StatusReport& status = report.status;
  json["run"] = status.run;
  json["folded_tokens"] = status.folded_tokens;
  json["parameters"] = status.parameters;
  json["rounds"] = report.rounds.size();
  json["digests"] = nlohmann::ordered_json::array();
  for (const auto& fragment : status.fragments) {
    json["digests"].push_back(fragment.digest.ToHex());
  }
  json["eval_loss"] = nullptr;
  json["bits_per_byte"] = nullptr;
  for (const RoundRow& row : report.rounds) {
    if (!row.eval_loss.has_value()) continue;
    json["eval_loss"] = *row.eval_loss;
    if (row.bits_per_byte > 0) json["bits_per_byte"] = row.bits_per_byte;
  }
  if (report.decisions.has_value()) {
    json["recorded_versions"] = {
        {"compared", report.decisions->compared},
        {"same", report.decisions->same},
        {"first_difference", report.decisions->first_difference}};
  }
  json["dropped_updates"] = report.dropped_updates;
  json["virtual_seconds"] = absl::ToDoubleSeconds(report.took);
  json["workers"] = nlohmann::ordered_json::array();
  for (const WorkerReport& worker : status.workers) {
    json["workers"].push_back(
        {{"name", worker.name},
         {"inner_steps", worker.progress.inner_steps},
         {"rounds_folded", worker.rounds_folded},
         {"tokens_folded", worker.tokens_folded},
         {"encoding_loss", report.encoding_loss.at(worker.name)},
         {"train_seconds", worker.progress.train_seconds},
         {"transfer_seconds", worker.progress.transfer_seconds},
         {"wait_seconds", worker.progress.wait_seconds},
         {"bytes_sent", worker.progress.bytes_sent},
         {"bytes_received", worker.progress.bytes_received}});
  }
  return json.dump(1);
}

void PrintTable(const sim::SimulationReport& report, absl::Duration real) {
  const StatusReport& status = report.status;
  absl::PrintF(
      "run %s: %d rounds, %d tokens trained, %s of virtual time in %s\n",
      status.run, report.rounds.size(), status.folded_tokens,
      absl::FormatDuration(absl::Trunc(report.took, absl::Seconds(1))),
      absl::FormatDuration(absl::Trunc(real, absl::Seconds(1))));
  if (status.whole_rounds) absl::PrintF("model: %s\n", status.newest.Name());
  for (const auto& fragment : status.fragments) {
    if (status.whole_rounds) break;
    absl::PrintF("model: version %d, digest %s\n", fragment.version,
                 fragment.digest.Short());
  }
  if (report.decisions.has_value()) {
    const sim::Decisions::Outcome& outcome = *report.decisions;
    absl::PrintF("the model is the recorded one in %d of %d versions%s\n",
                 outcome.same, outcome.compared,
                 outcome.first_difference.empty()
                     ? ""
                     : absl::StrCat("; ", outcome.first_difference));
  }
  const auto last = std::find_if(
      report.rounds.rbegin(), report.rounds.rend(),
      [](const RoundRow& row) { return row.eval_loss.has_value(); });
  if (last != report.rounds.rend()) {
    absl::PrintF("loss of the global model: %.4f nats per token at version %d",
                 *last->eval_loss, last->version);
    if (last->bits_per_byte > 0) {
      absl::PrintF(", %.3f bits per byte", last->bits_per_byte);
    }
    absl::PrintF("\n");
  }
  absl::PrintF("\n%-16s %8s %8s %9s %9s %9s %10s %10s\n", "worker", "steps",
               "counted", "training", "transfer", "waiting", "MB sent",
               "MB recvd");
  for (const WorkerReport& worker : status.workers) {
    const ProgressReport& p = worker.progress;
    const double all =
        std::max(1e-9, p.train_seconds + p.transfer_seconds + p.wait_seconds);
    absl::PrintF("%-16s %8d %8d %8.1f%% %8.1f%% %8.1f%% %10.2f %10.2f\n",
                 worker.name, p.inner_steps, worker.rounds_folded,
                 100 * p.train_seconds / all, 100 * p.transfer_seconds / all,
                 100 * p.wait_seconds / all,
                 static_cast<double>(p.bytes_sent) / 1e6,
                 static_cast<double>(p.bytes_received) / 1e6);
  }
}

void WarnOfOtherPool(const RunConfig& config, size_t workers) {
  const bool follows = !config.derived.empty() || config.in_steps.tokens ||
                       config.in_steps.warmup;
  if (!follows || workers == config.join.workers()) return;
  absl::FPrintF(
      stderr,
      "simulate: the run file's `auto` settings and its lengths in steps are "
      "for %s %d, but it has %d workers; pass --workers, or set join.expected "
      "to %d, unless the pool changes\n",
      WorkersKey(config.join), config.join.workers(), workers, workers);
}

absl::Status RunAll(const Arguments& a, const Simulator& simulate) {
  FileSystem* const fs = FileSystem::Posix();
  // A simulation is a new run, whatever the file's state.dir holds.
  const StoredDefaultsOf own = {.state_dir = JoinPath(a.out, "state"),
                                .replayed_dir = a.decisions};
  ASSIGN_OR_RETURN(const LoadedRun loaded, LoadRunConfig(fs, a.config, own));
  if (loaded.config.model.named_tensors) {
    return absl::InvalidArgumentError(
        "model.from is a safetensors file, which only Python workers can "
        "train; simulate a built-in model instead");
  }
  for (const std::string& warning : loaded.warnings) {
    absl::FPrintF(stderr, "%s\n", warning);
  }
  ASSIGN_OR_RETURN(sim::SimulationOptions options,
                   MakeOptions(fs, a, loaded.config));
  WarnOfOtherPool(loaded.config, options.workers.size());
  RETURN_IF_ERROR(fs->CreateDirs(a.out));
  const Instant begin = Clock::Real()->Now();
  ASSIGN_OR_RETURN(const sim::SimulationReport report,
                   simulate(std::move(options)));
  // A fork of the simulated run needs its text and tokenizer.
  RunConfig stored = loaded.config;
  stored.state.dir = own.state_dir;
  RETURN_IF_ERROR(SaveRunInputs(fs, stored));
  std::string rounds;
  for (const RoundRow& row : report.rounds) {
    absl::StrAppend(&rounds, sim::SimulatedRoundJson(row), "\n");
  }
  RETURN_IF_ERROR(WriteFileAtomic(fs, JoinPath(a.out, kRoundsFile), rounds));
  RETURN_IF_ERROR(WriteFileAtomic(fs, JoinPath(a.out, kReportFile),
                                  absl::StrCat(ReportJson(report), "\n")));
  PrintTable(report, Clock::Real()->Now() - begin);
  return absl::OkStatus();
}

}  // namespace

int RunSimulate(int argc, char** argv, const Simulator& simulate) {
  Arguments a;
  CLI::App app("Simulate a whole run: real training in virtual time.",
               "diloco-worker simulate");
  DeclareFlags(a, app);
  const absl::StatusOr<std::string> reply =
      ParseArguments(app, std::vector<std::string>(argv + 1, argv + argc));
  if (!reply.ok()) {
    absl::FPrintF(stderr, "simulate: %s\n", reply.status().message());
    return kExitUsage;
  }
  if (!reply->empty()) {
    std::fputs(reply->c_str(), stdout);
    return kExitOk;
  }
  WarnOfIgnoredValues(app);
  LogLevel level;
  if (!ParseLogLevel(a.log_level, &level)) {
    absl::FPrintF(stderr,
                  "--log-level %s: one of debug, info, warning, error\n",
                  a.log_level);
    return kExitUsage;
  }
  SetLogLevel(level);
  SetLogComponent("simulate");
  InstallShutdownHandler();
  const absl::Status status = RunAll(a, simulate);
  if (!status.ok()) {
    absl::FPrintF(stderr, "simulate: %s\n", status.message());
  }
  return ExitCodeOfTool(status);
}

}  // namespace diloco
