#include "coordinator/cli/init_summary.h"

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <utility>
#include <vector>

#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/plan/plan_summary.h"
#include "coordinator/start/check_start.h"

namespace diloco {
namespace {

std::string PassesText(const RunConfig& config) {
  const double passes = PassesOverCorpus(config);
  if (passes == 0) return "the sites' own data";
  if (passes < 0.01) return "under 1% of the text";
  if (passes < 0.95)
    return absl::StrFormat("about %.0f%% of the text", 100 * passes);
  return absl::StrFormat("about %.1f passes over the text", passes);
}

std::string ReadingText(const RunConfig& config) {
  const RunText* const text = config.data.text.get();
  if (config.model.HasOwnLoop() ||
      (text != nullptr &&
       std::ranges::none_of(text->traits, &TextTraits::HasPlainText)))
    return "";
  std::string form = config.data.continuous ? kContinuousText : "paragraphs";
  if (text != nullptr) form = text->recipe.sources[0].spec.documents;
  if (form != kContinuousText)
    return " The documents of plain text are its " + form + ".";
  return absl::StrCat(
      " Plain text keeps its blank lines, and only a file's end or an end "
      "marker ends a document",
      text != nullptr ? " (--documents)." : ".");
}

// Equal sites still differ a little in speed, and so need more rounds.
constexpr double kMoreRounds = 1.25;

// Sites fetch the pieces of a local text, and a few that they never train on.
// A piece travels compressed, and so is seldom larger than in its file.
double ServedTextBytes(const RunConfig& config, uint32_t workers) {
  constexpr double kPiecesAhead = 16;
  if (config.data.text == nullptr || config.data.files == nullptr) return 0;
  double bytes = 0;
  for (const RecipeSource& source : config.data.text->recipe.sources) {
    for (const RecipeFile& file : source.files)
      bytes += source.hub.empty() ? static_cast<double>(file.bytes) : 0;
  }
  const double passes = kMoreRounds * PassesOverCorpus(config);
  const auto pieces = static_cast<double>(config.data.files->size());
  const double fetched = passes * pieces + kPiecesAhead * workers;
  return std::min(fetched * bytes / pieces,
                  workers * bytes * std::ceil(passes));
}

absl::Status PrintNeeds(const RunConfig& config, PlanInput input,
                        const RunPlan& plan) {
  constexpr uint64_t kCommonGpuBytes = 40'000'000'000;
  std::string gpu = config.model.HasOwnLoop() ? "what your own loop takes"
                                              : FormatBytes(plan.device_bytes);
  if (plan.device_bytes > kCommonGpuBytes) {
    input.ranks = 8;
    ASSIGN_OR_RETURN(const RunPlan sharded, PlanOf(config, input));
    gpu += ", or " + FormatBytes(sharded.island.back().device_bytes) +
           " as one of eight";
  }
  absl::PrintF(
      "A GPU needs %s. The coordinator needs %s of memory and up to %s of "
      "disk. With equal sites, it sends up to %s and receives up to %s%s.\n",
      gpu, FormatBytes(plan.coordinator_bytes), FormatBytes(plan.disk.full),
      FormatBytes(kMoreRounds * plan.egress +
                  ServedTextBytes(config, input.workers)),
      FormatBytes(kMoreRounds * plan.ingress),
      plan.rounds > 40 ? "; a higher sync.min_interval lowers both" : "");
  return absl::OkStatus();
}

const char* DeviceText(const RunSizes& sizes, const RunPlan& plan) {
  constexpr double kFlopsOfACpuMinute = 3e12;
  if (sizes.needs_gpus) return "A run of this size needs GPUs.";
  const double flops = 6 * static_cast<double>(plan.parameters) *
                       static_cast<double>(sizes.batch_tokens);
  return flops > kFlopsOfACpuMinute ? "On a CPU, each step may take minutes."
                                    : "A run of this size works on CPUs.";
}

void PrintTrainer(const RunConfig& config, const RunPlan& plan) {
  if (!config.model.transformers) return;
  const int64_t active = config.model.transformers->active_parameters;
  if (std::cmp_less(active, plan.parameters))
    absl::PrintF("Each token uses %s of the parameters. ", FormatCount(active));
  absl::PrintF(
      "The trainer is transformers, so each site needs the Python package "
      "(docs/transformers.md). The initial weights are in %s.\n",
      config.model_dir);
}

void PrintWarnings(const std::vector<std::string>& warnings) {
  constexpr size_t kMostLines = 4;
  std::fflush(stdout);
  for (size_t i = 1; i <= warnings.size(); ++i)
    absl::FPrintF(stderr, "%s%s", warnings[i - 1],
                  i < kMostLines || i == warnings.size() ? "\n" : ". ");
}

}  // namespace

absl::Status PrintInitSummary(const std::string& path, const LoadedRun& run,
                              const RunSizes& sizes, bool model_on_hub) {
  const RunConfig& config = run.config;
  PlanInput input;
  input.workers = config.join.workers();
  ASSIGN_OR_RETURN(const RunPlan plan, PlanOf(config, input));
  absl::PrintF("%s: %s %s parameters%s on %s tokens, %s.\n", path,
               config.model.HasOwnLoop()          ? "trains"
               : config.StartsFromRandomWeights() ? "pretrains"
                                                  : "fine-tunes",
               FormatCount(plan.parameters),
               config.StartsFromRandomWeights() ? " from random weights" : "",
               FormatCount(sizes.tokens), PassesText(config));
  absl::PrintF("%s takes %d steps of %d tokens%s.%s\n",
               input.workers == 1
                   ? "One worker"
                   : absl::StrFormat("Each of %d workers", input.workers),
               sizes.steps, sizes.batch_tokens,
               config.model.HasOwnLoop()
                   ? ""
                   : absl::StrFormat(", in sequences of %d", sizes.seq_len),
               ReadingText(config));
  PrintTrainer(config, plan);
  if (!config.model.HasOwnLoop()) absl::PrintF("%s ", DeviceText(sizes, plan));
  RETURN_IF_ERROR(PrintNeeds(config, input, plan));
  std::vector<std::string> warnings = run.warnings;
  if (const auto warning = WarningOfPasses(path, config))
    warnings.push_back(*warning);
  PrintWarnings(warnings);
  // The check would download the weights of a model on the hub.
  const absl::Status start =
      model_on_hub ? absl::OkStatus()
                   : CheckStart(FileSystem::Posix(), config).status();
  if (start.ok()) {
    absl::PrintF("Start the run with: diloco-coordinator --config %s\n",
                 ShellWord(path));
  } else {
    absl::FPrintF(stderr, "The run cannot start yet: %s\n", start.message());
    if (!config.model_dir.empty() && !config.model.named_tensors)
      std::fputs("To pretrain this shape instead, add --from-scratch.\n",
                 stderr);
  }
  return absl::OkStatus();
}

}  // namespace diloco
