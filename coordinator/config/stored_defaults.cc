#include "coordinator/config/stored_defaults.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/model_keys.h"
#include "coordinator/config/presets.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/settings_file.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr char kWarmupKey[] = "train.schedule.warmup_tokens";

// A run stores no default for a key that begins with one of these prefixes.
// Such a key names the run's inputs or its place, or follows from the model's
// shape.
constexpr const char* kKeysWithoutDefault[] = {
    "model.from",     "model.trainer",       "model.kv_heads", "model.head_dim",
    "model.tensors",  "model.max_positions", "data.text",      "data.manifest",
    "data.tokenizer", "eval.shard",          "eval.text",      "eval.sets",
    "state.dir",      "export.dir",          "store.",         kFlattenRuleKey};

// Names a key, and the beginnings of the keys whose defaults follow it. A key
// comes after those that it follows itself.
struct Followers {
  std::string key;
  std::vector<std::string> prefixes;
};
std::vector<Followers> FollowersOfKeys() {
  return {
      {"sync.preset",
       {"sync.", "outer.", "train.optimizer.", kWarmupKey, "join.wait_for"}},
      {"sync.transfer", {"sync.up", "sync.down"}},
      {"train.optimizer.name",
       {"train.optimizer.lr", kWeightDecayKey, kOuterLrKey, kOuterMomentumKey,
        "outer.schedule.fade_momentum"}},
      {"outer.rule", {kOuterLrKey, kOuterMomentumKey}},
      {"join.wait_for", {"sync.min_updates"}},
      {"data.seq_len", {"eval.tokens"}}};
}

// Removes the trunk's defaults that do not suit what the fork's file changes.
void DropUnsuitedDefaults(const RunFile& file, const StoredDefaultsOf& trunk) {
  const RunConfig& config = file.config;
  SettingValues& defaults = file.config.defaults;
  const auto drop = [&](const std::vector<std::string>& prefixes) {
    std::erase_if(defaults, [&](const auto& entry) {
      return std::ranges::any_of(prefixes, [&](const std::string& prefix) {
        return entry.first.starts_with(prefix);
      });
    });
  };
  SettingValues last = ParseSettings(SeenRunFile(file.fs, trunk.state_dir));
  const auto differs = [&](const std::string& key) {
    if (!last.contains(key)) return false;
    if (!file.table.IsSet(key)) return !defaults.contains(key);
    return file.table.Find(key)->value.print() != last[key];
  };
  if (trunk.relation == Relation::kFreshFork) {
    // The fork admits none of the trunk's workers, so it has no need of plain
    // text for them.
    drop({kTlsKey});
    if (differs("train.tokens")) drop({kWarmupKey, "keep.every"});
  }
  if (config.SharesData() != (last["data.assignment"] == "leased"))
    drop({"sync.steps", "sync.weight", "sync.min_updates", "join.wait_for"});
  // A trunk that waited for several sites by default did so for join.expected.
  if (last["join.wait_for"] != "1" &&
      last["join.wait_for"] != absl::StrCat(config.join.expected))
    drop({"join.wait_for"});
  for (const auto& [key, prefixes] : FollowersOfKeys()) {
    if (differs(key)) drop(prefixes);
  }
}

// `balanced` and `ascending` have the same fragments in different orders. A
// file that leaves the choice open gets the order of the run that it stems
// from.
void InheritOrderOfParts(const RunFile& file, const std::string& state_dir) {
  if (!file.IsOpen("sync.pattern")) return;
  SettingValues began = SettingsAtStart(file.fs, state_dir);
  for (const FragmentPattern pattern :
       {FragmentPattern::kBalanced, FragmentPattern::kAscending}) {
    if (began["sync.pattern"] == FragmentPatternName(pattern))
      file.config.sync.fragments.pattern = pattern;
  }
}

// Returns the defaults of a run that began before runs stored them.
SettingValues MigratedDefaults(FileSystem* fs, const std::string& state_dir) {
  SettingValues values = ParseSettings(SeenRunFile(fs, state_dir));
  // The settings have no pattern if there is only one fragment.
  if (values.contains("sync.fragments"))
    values.emplace("sync.pattern", "whole");
  // The settings have what these keys resolved to, not what stood for it.
  values.erase("data.assignment");
  values.erase("data.eos_id");
  values.merge(UnrecordedValues());
  for (const PresetRow& row : AllPresets()) {
    if (!row.derives || row.name != values["sync.preset"]) continue;
    for (const char* key : kDerivedKeys) values[key] = "auto";
  }
  std::erase_if(
      values, [](const auto& entry) { return !HasStoredDefault(entry.first); });
  return values;
}

std::string DefaultsPath(const std::string& state_dir) {
  return JoinPath(RunInputsDir(state_dir), "defaults.yaml");
}

// A line that is lost would give its key today's default, so the first line has
// a checksum of the others.
std::string DefaultsText(const SettingValues& defaults) {
  std::string lines =
      "# This run keeps these defaults. To change one, set it in the run "
      "file.\n";
  for (const auto& [key, value] : defaults)
    absl::StrAppend(&lines, key, ": ", value, "\n");
  return absl::StrCat("# format 1, sha256 ", Sha256(lines).ToHex(), "\n",
                      lines);
}

}  // namespace

bool HasStoredDefault(const std::string& key) {
  return std::ranges::none_of(kKeysWithoutDefault, [&](const char* prefix) {
    return key.starts_with(prefix);
  });
}

bool HasStarted(FileSystem* fs, const std::string& state_dir) {
  if (!fs->Exists(JoinPath(state_dir, kJournalHead)) &&
      !fs->Exists(JoinPath(state_dir, SegmentName(1))))
    return false;
  // The scan succeeds only if the journal is intact and has no record.
  const auto stop = [](const Journal::Record&) {
    return absl::CancelledError("the journal has a record");
  };
  return !Journal::Scan(fs, state_dir, stop).ok();
}

SettingValues SettingsAtStart(FileSystem* fs, const std::string& state_dir) {
  if (!HasStarted(fs, state_dir)) return {};
  const SettingValues values = ParseSettings(
      ReadFile(fs, JoinPath(state_dir, kSettingsFile)).value_or(""));
  return values.contains(kOuterLrKey) ? values : SettingValues();
}

// The values in this table must never change. A new key gets the value with
// which runs behave as they did without the key.
SettingValues UnrecordedValues() {
  SettingValues values = {{"data.assignment", "local"},
                          {"data.mixture", "none"},
                          {"data.packing", "concatenate"},
                          {"data.eos_id", "auto"},
                          {"train.precision", "fp32"},
                          {"train.optimizer.coupled_head", "false"},
                          {"sync.preset", "diloco"},
                          {"sync.fragment_names", "none"},
                          {"sync.trim", "0.25"},
                          {"outer.beta2", "0.99"},
                          {"outer.eps", "0.001"},
                          {"join.expected", "auto"},
                          {"eval.tokens", "all"},
                          {"keep.last", "5"},
                          {"keep.every", "50"},
                          {"keep.free_space", "100MB"},
                          {"export.every", "never"},
                          {"export.keep", "3"},
                          {"export.dtype", "fp32"},
                          {"export.on_export", "none"},
                          {"export.time_limit", "1h"},
                          {"notify.url", "none"},
                          {kTlsKey, "off"},
                          {"security.hosts", "none"},
                          {"security.certificate_lifetime", "30d"},
                          {"security.ca", "none"},
                          {"security.ca_key", "none"},
                          {"security.certificate", "none"},
                          {"security.key", "none"},
                          {"listen.control", "127.0.0.1:7600"},
                          {"listen.metrics", "127.0.0.1:7601"},
                          {"listen.upload_slots", "8"},
                          {"state.image_every", "8"},
                          {"state.spread", "false"},
                          {"prices.gpu_hour", "0.0"},
                          {"prices.egress_gb", "0.0"}};
  values.merge(OmittedSettings());
  return values;
}

absl::StatusOr<SettingValues> ReadStoredDefaults(
    const RunFile& file, const StoredDefaultsOf& source) {
  FileSystem* const fs = file.fs;
  const std::string& state_dir = source.state_dir;
  SettingValues values;
  if (!HasStarted(fs, state_dir)) return values;
  if (source.relation == Relation::kSameRun) {
    // A file that leaves state.dir open may lie beside another run's.
    const SettingValues last = ParseSettings(SeenRunFile(fs, state_dir));
    if (last.contains("run.name") &&
        last.at("run.name") != QuoteText(file.config.run))
      return values;
  }
  if (const std::string path = DefaultsPath(state_dir); fs->Exists(path)) {
    ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, path));
    for (const absl::string_view line :
         absl::StrSplit(text, '\n', absl::SkipEmpty())) {
      const std::pair<std::string, std::string> entry =
          absl::StrSplit(line, absl::MaxSplits(": ", 1));
      if (!entry.first.starts_with('#')) values.insert(entry);
    }
    if (DefaultsText(values) != text) {
      return absl::DataLossError(
          path +
          " is damaged or was edited; put it back from a backup. To change a "
          "value, set its key in the run file");
    }
  } else if (!fs->Exists(JoinPath(state_dir, kStoreMark)) ||
             fs->Exists(JoinPath(state_dir, kSettingsFile))) {
    // A new run's store gets both files at once, just after the first record.
    values = MigratedDefaults(fs, state_dir);
  }
  // A run that has used TLS never falls back to plain text.
  if (const auto tls = values.find(kTlsKey);
      tls != values.end() && tls->second == "off" &&
      fs->Exists(JoinPath(state_dir, "security")))
    values.erase(tls);
  return values;
}

void ApplyStoredDefaults(const RunFile& file, const StoredDefaultsOf& source) {
  SettingValues& defaults = file.config.defaults;
  if (!source.replayed_dir.empty())
    InheritOrderOfParts(file, source.replayed_dir);
  if (defaults.empty()) return;
  // A migration has a value for every key, even for those that were chosen.
  if (!file.fs->Exists(DefaultsPath(source.state_dir))) {
    std::erase_if(defaults, [&](const auto& entry) {
      return file.table.IsSet(entry.first) ||
             (IsShapeKey(entry.first) && !file.config.model_dir.empty());
    });
    // Such a run has listened on all interfaces even for `localhost`, on which
    // a container with a published port relies.
    if (source.relation == Relation::kSameRun &&
        !file.config.security.hosts.empty() &&
        defaults.contains("listen.control"))
      defaults["listen.control"] = "0.0.0.0:7600";
  }
  if (source.relation != Relation::kSameRun) DropUnsuitedDefaults(file, source);
  InheritOrderOfParts(file, source.state_dir);
  for (const auto& [key, value] : defaults) {
    if (file.table.IsSet(key)) continue;
    if (file.table.Find(key) == nullptr ||
        !file.table.AssignDefault(key, value).empty()) {
      file.Error("state.dir",
                 absl::StrCat("the run has stored a value for ", QuoteText(key),
                              " that this release cannot read; use the release "
                              "that last ran it, or restore a backup"));
    }
  }
}

void RecordDefaults(const RunFile& file) {
  RunConfig& config = file.config;
  for (const Field& field : file.table.fields()) {
    const std::string& key = field.path;
    if (!file.IsOpen(key) || !HasStoredDefault(key) ||
        !KeyApplies(config, key) ||
        (IsShapeKey(key) && !config.model_dir.empty()))
      continue;
    config.defaults[key] =
        config.derived.contains(key) ? "auto" : field.value.print();
  }
}

absl::Status SaveDefaults(FileSystem* fs, const RunConfig& config) {
  const std::string text = DefaultsText(config.defaults);
  const std::string path = DefaultsPath(config.state.dir);
  if (ReadFile(fs, path).value_or("") == text) return absl::OkStatus();
  RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
  return WriteFileAtomic(fs, path, text);
}

}  // namespace diloco
