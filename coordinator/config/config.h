// The coordinator's run file (run.yaml): one file is one run. Parsed and
// checked once at start; the daemon, `config check` and `config print` share
// this code. Sections and keys are those of the file; field comments give units
// and what a value of 0 means.
//
//   ASSIGN_OR_RETURN(LoadedRun loaded, LoadRunConfig(fs, "run.yaml"));
//   for (const std::string& warning : loaded.warnings) ...
//   Policy policy = MakePolicy(loaded.config);
#ifndef COORDINATOR_CONFIG_CONFIG_H_
#define COORDINATOR_CONFIG_CONFIG_H_

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "common/bucket/store_location.h"
#include "common/config/run_settings.h"
#include "common/config/text_spec.h"
#include "common/config/values.h"
#include "common/data/data_range.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "common/model/fragments.h"
#include "common/model/model_config.h"
#include "common/model/safetensors.h"
#include "common/tensor/layout.h"
#include "coordinator/config/security_config.h"
#include "coordinator/core/policy.h"
#include "coordinator/core/run_stage.h"

namespace diloco {

inline constexpr uint64_t kMaxTokens = 1'000'000'000'000'000;
// Parameters from which on sync.down is fp16 unless the file says otherwise.
inline constexpr int64_t kLargeModel = 100'000'000;
// Outer steps below which momentum 0.9 is worse than never communicating.
inline constexpr uint64_t kShortRunSteps = 200;

enum class Preset {
  kDiloco,
  kFedavg,
  kStreaming,
  kDecoupled,
  kSparse,
  kSpectral,
  kSpectralStreaming,
  kSpectralDecoupled
};
// kAuto: for codecs whose published recipes have it, or that none has tried
// without: not for e3m0.
enum class ErrorFeedback { kAuto, kOn, kOff };

// A file whose content belongs to the run: where it lies and its SHA-256.
struct ContentFile {
  std::string path;
  Digest digest;
  // Set if the run uses these bytes instead of the file, which may be absent.
  std::shared_ptr<const std::string> content = nullptr;
};

struct RunText;

// Paths are absolute or relative to the process's directory (those in the file
// are relative to the file). All values are within their documented bounds.
struct RunConfig {
  std::string directory = ".";  // Of the run file.
  std::string run;
  uint64_t seed = 1;

  // Empty: theta(0) comes from the initialiser and `seed`. Otherwise a Hugging
  // Face directory, whose config.json has filled `model`.
  std::string model_dir;
  ModelConfig model;                // max_positions and head_dim are resolved.
  bool names_transformers = false;  // model.trainer

  bool StartsFromRandomWeights() const {
    return model.transformers ? model.transformers->is_new : model_dir.empty();
  }

  struct Data {
    std::vector<NamedText> texts;
    std::shared_ptr<const RunText> text;  // The recipe of `texts`.
    bool continuous = false;              // Blank lines do not end a document.
    std::optional<ContentFile> manifest;
    bool leased = false;  // Its windows go to workers as they need them.
    // Those of `manifest` to train on, when they are leased.
    std::shared_ptr<const std::vector<DataFile>> files;
    Weights mixture;  // Patterns of their names; empty: all alike.
    std::shared_ptr<const std::vector<DataSource>> sources;  // Of `mixture`.
    bool masked = false;  // Documents in a window do not see each other.
    int64_t eos_id = -1;  // That ends a document; -1: as the manifest says.
    double bytes_per_token = 0;  // Of the evaluation shard; 0: not known.
    std::vector<ContentFile> tokenizer_files;  // Copied into every export.
    std::vector<Digest> tokenizers;            // As in RunSettings.
  } data;

  // Returns whether any worker may train on any of the run's data.
  bool SharesData() const { return data.leased || !data.texts.empty(); }

  TrainSettings train;  // seq_len comes from data.seq_len.
  // The file has given these lengths in steps. `train` has them in tokens.
  struct InSteps {
    bool tokens = false;
    bool warmup = false;
  } in_steps;

  struct Sync : RoundSettings {
    Preset preset = Preset::kDiloco;
    std::string merge_rule = "mean";
    Codec up = Codec::kFp16;  // With `up_auto`, the run begins with it.
    ErrorFeedback error_feedback = ErrorFeedback::kAuto;
    Codec down = Codec::kFp32;
    bool interval_is_start = false;  // `auto` has yet to choose an interval.
    uint32_t min_interval = 0;       // The floor of `auto`; 0: the default.

    // Returns whether the fragments of a sync are reported as one round.
    bool whole_rounds() const {
      return fast_transfer && !stagger && fragments.count > 1;
    }
  } sync;

  struct Outer {
    std::string rule = "nesterov";
    double lr = 0.7;
    double momentum = 0.9;
    OuterSchedule schedule = {};
  } outer;
  // What the file gives the parameters of merge and outer rules, by key.
  std::map<std::string, double> rule_params;

  // The keys that are `auto`, each with the reason for its value (derived.h).
  std::map<std::string, std::string> derived;

  // The values of the keys that the run file leaves open, or has left open
  // before, written as in a run file (stored_defaults.h).
  SettingValues defaults;

  // What refuses single updates.
  struct Screens {
    double norm = 20;  // Times the median; 0: none.
    bool replay = true;
    double cosine = kNoCosine;
  } screen;

  struct Join {
    uint32_t wait_for = 1;  // Workers that must join before round 1.
    uint32_t ramp_steps = 50;
    uint32_t max_workers = 256;
    absl::Duration lease =
        absl::Seconds(30);  // Silence until a worker is lost.
    bool probe = true;      // Of a worker that starts cold.
    uint32_t expected = 0;  // It is 0 if the run file leaves it to `wait_for`.

    // The keys of kSiteKeys (defaults.h) that the run file does not name.
    std::vector<std::string> open_keys;

    // Returns the number of workers that settings are derived and judged for.
    uint32_t workers() const { return expected > 0 ? expected : wait_for; }
  } join;

  struct Eval {
    std::optional<ContentFile> shard;
    TokenFormat dtype = TokenFormat::kUint16;   // Of one without a header,
    TokenFormat format = TokenFormat::kUint16;  // and as its dataset.json says.
    uint32_t every = 1;      // Versions between evaluations; 0: never.
    uint64_t tokens = 0;     // Predictions per evaluation; 0: the whole shard.
    uint64_t shard_ids = 0;  // Ids in the shard.
    struct Set {
      std::string path;
      FileRef file = {};
      uint64_t ids = 0;
    };
    std::map<std::string, Set> sets;  // The key is the set's name.
    std::vector<NamedText> texts;     // At most one, which `shard` is made of.
    std::shared_ptr<const RunText> text;  // The recipe of `texts`.
  } eval;

  // What the coordinator writes by itself.
  struct Exports {
    uint64_t every = 0;      // Versions; 0: never.
    bool in_rounds = false;  // `every` counts rounds instead.
    uint32_t keep = 3;
    std::string dir = "export";
    WeightType type = WeightType::kFp32;
    std::string command;  // Gets each directory; empty: none.
    absl::Duration time_limit = absl::Hours(1);  // Of the command.
  } exports;

  // Alarms that pause the run; 0: none.
  struct Guard {
    double eval_rise = 0;  // Nats per token above the lowest so far.
    double norm_jump = 0;  // Times the median norm of the updates before.
    bool health = false;   // On the findings of runtime/health.h.
  } guard;

  std::string notify_url;  // With its variables unexpanded; empty: none.

  struct Keep {
    uint32_t last = 5;       // Images kept.
    uint64_t every = 50;     // And each version that this divides; 0: none.
    bool in_rounds = false;  // `every` counts rounds instead.
    uint64_t free_space = 100'000'000;  // Bytes left to others.
  } keep;

  // What dilococtl plan counts with; 0: not told.
  struct Prices {
    double gpu_hour = 0;   // Of one worker.
    double egress_gb = 0;  // Of 10^9 bytes.
  } prices;

  struct Listen {
    std::string control = "127.0.0.1:7600";
    std::string metrics = "127.0.0.1:7601";  // Empty: not served.
    uint32_t upload_slots = 8;
  } listen;

  SecurityConfig security;
  StoreLocation store;

  struct State {
    std::string dir = "state";
    uint32_t image_every = 8;  // Versions between images.
    bool spread = false;       // The fragments' snapshots take turns.
  } state;
};

// Returns the key that gives RunConfig::Join::workers.
inline const char* WorkersKey(const RunConfig::Join& join) {
  return join.expected > 0 ? "join.expected" : "join.wait_for";
}

struct LoadedRun {
  RunConfig config;
  std::vector<std::string> warnings;  // "file:line:col: key: message".
};

// Reads, parses and checks the file and what it names (model directory,
// tokenizer files, evaluation shard). INVALID_ARGUMENT with all errors, one a
// line as "file:line:col: path.to.key: message"; touches nothing on disk.
absl::StatusOr<LoadedRun> LoadRunConfig(FileSystem* fs,
                                        const std::string& path);
// The same over a text; `path` names it in messages and anchors its paths.
absl::StatusOr<LoadedRun> ParseRunConfig(FileSystem* fs,
                                         const std::string& path,
                                         absl::string_view text);

// Canonical YAML with every key and its effective value; reads back to the same
// configuration (paths are printed as resolved). A comment marks the keys of
// `from_journal`.
std::string PrintRunConfig(
    const RunConfig& config,
    const std::map<std::string, std::string>& from_journal = {});

// What makes the run, a line "key = value" each: all keys but those of this
// machine (listen, state, keep, export); files count by content, not by path.
// The state directory keeps it.
std::string SettingsText(const RunConfig& config);
// Of that text. Only the coordinator computes it.
Digest SettingsDigest(const RunConfig& config);

// A key of the settings text and how it may change in a run that exists.
struct ChangeableSetting {
  std::string key;
  bool at_once = false;  // Else from the next round on.
  std::string expected;  // In words.
  std::string doc;
};
std::vector<ChangeableSetting> ChangeableSettings();

// `config` with other values, written as in a file: what `dilococtl set` does.
// NOT_FOUND: no such key. FAILED_PRECONDITION: it may not change so.
// INVALID_ARGUMENT: the value is none of its own, or does not go with others.
absl::StatusOr<RunConfig> ChangeSettings(
    const RunConfig& config, const std::map<std::string, std::string>& values);

Policy MakePolicy(const RunConfig& config);
RunSettings MakeRunSettings(const RunConfig& config, const Layout& layout);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_CONFIG_H_
