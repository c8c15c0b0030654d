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
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// Digests cover the text of a run's settings, so that text never gains these
// lines.
SettingValues OmittedSettings() {
  return {{"model.trainer", "auto"},
          {"data.plain_text", "paragraphs"},
          {"sync.transfer", "plain"},
          {"sync.stagger", "true"},
          {"sync.flatten", "false"},
          {"sync.min_interval", "auto"},
          {"outer.schedule.fade_momentum", "false"},
          {"guard.health", "warn"}};
}

// These keys, and those that begin so, name the run's inputs or its place, or
// are a part of the model's shape that follows from the rest.
constexpr const char* kKeysWithoutDefault[] = {
    "model.from",     "model.trainer",       "model.kv_heads", "model.head_dim",
    "model.tensors",  "model.max_positions", "data.text",      "data.manifest",
    "data.tokenizer", "eval.shard",          "eval.text",      "eval.sets",
    "state.dir",      "export.dir",          "store.",         kFlattenRuleKey};

// Names a key that is fixed for a run, and the keys whose defaults follow it.
// A key comes after those that it follows itself.
struct Followers {
  std::string key;
  std::vector<std::string> prefixes;
};
std::vector<Followers> FollowersOfKeys() {
  return {{"sync.preset",
           {"sync.", "outer.", "train.optimizer.",
            "train.schedule.warmup_tokens", "join.wait_for"}},
          {"sync.transfer", {"sync.stagger", "sync.up", "sync.down"}},
          {"sync.stagger", {"sync.fragments"}},
          {"sync.fragment_names", {"sync.fragments"}},
          {"sync.fragments", {"sync.pattern"}},
          {"train.optimizer.name",
           {"train.optimizer.lr", kWeightDecayKey, kOuterLrKey,
            kOuterMomentumKey, "outer.schedule.fade_momentum"}},
          {"outer.rule", {kOuterLrKey, kOuterMomentumKey}},
          {"join.wait_for", {"sync.min_updates"}},
          {"data.seq_len", {"eval.tokens"}}};
}

SettingValues SplitLines(absl::string_view text, const char* separator) {
  SettingValues values;
  for (const absl::string_view line :
       absl::StrSplit(text, '\n', absl::SkipEmpty())) {
    const std::pair<std::string, std::string> entry =
        absl::StrSplit(line, absl::MaxSplits(separator, 1));
    values.insert(entry);
  }
  return values;
}

// Returns every setting in a file that SettingsText wrote, or none if the file
// is missing or damaged.
SettingValues ReadSettings(FileSystem* fs, const std::string& path) {
  SettingValues values = SplitLines(ReadFile(fs, path).value_or(""), " = ");
  if (!values.contains(kOuterLrKey)) return {};
  values.merge(OmittedSettings());
  // The text has these two lines only if there are several fragments.
  values.insert({{"sync.pattern", "whole"}, {"sync.fragment_names", "none"}});
  return values;
}

// Returns what the run file resolved to at the coordinator's last start.
SettingValues SettingsAtLastStart(FileSystem* fs, const std::string& dir) {
  const SettingValues last = ReadSettings(fs, JoinPath(dir, kRunFileSettings));
  return last.empty() ? ReadSettings(fs, JoinPath(dir, kSettingsFile)) : last;
}

// Returns the defaults of a run that began before runs stored them.
SettingValues MigratedDefaults(FileSystem* fs, const std::string& state_dir) {
  SettingValues values = SettingsAtLastStart(fs, state_dir);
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
  return ReadSettings(fs, JoinPath(state_dir, kSettingsFile));
}

bool IsOmittedSetting(const std::string& key, const std::string& value) {
  const SettingValues omitted = OmittedSettings();
  return omitted.contains(key) && omitted.at(key) == value;
}

// These values never change. A new key gets the one with which runs behave as
// they did without the key.
SettingValues UnrecordedValues() {
  SettingValues values = {{"data.assignment", "local"},
                          {"data.mixture", "none"},
                          {"data.packing", "concatenate"},
                          {"data.eos_id", "auto"},
                          {"train.precision", "fp32"},
                          {"train.optimizer.coupled_head", "false"},
                          {"sync.preset", "diloco"},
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

absl::StatusOr<SettingValues> ReadStoredDefaults(FileSystem* fs,
                                                 const std::string& state_dir) {
  if (!HasStarted(fs, state_dir)) return SettingValues();
  SettingValues values;
  if (const std::string path = DefaultsPath(state_dir); fs->Exists(path)) {
    ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, path));
    values = SplitLines(text, ": ");
    std::erase_if(values,
                  [](const auto& line) { return line.first.starts_with('#'); });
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

void ApplyStoredDefaults(const RunFile& file, const std::string& state_dir) {
  SettingValues& defaults = file.config.defaults;
  if (defaults.empty()) return;
  // A migration has a value for every key, even for those that were chosen.
  if (!file.fs->Exists(DefaultsPath(state_dir))) {
    std::erase_if(defaults, [&](const auto& entry) {
      return file.table.IsSet(entry.first) ||
             (IsShapeKey(entry.first) && !file.config.model_dir.empty());
    });
  }
  const SettingValues last = SettingsAtLastStart(file.fs, state_dir);
  for (const auto& [key, prefixes] : FollowersOfKeys()) {
    if (!last.contains(key)) continue;
    const bool same = file.table.IsSet(key)
                          ? file.table.Find(key)->value.print() == last.at(key)
                          : defaults.contains(key);
    if (same) continue;
    std::erase_if(defaults, [&](const auto& entry) {
      return std::ranges::any_of(prefixes, [&](const std::string& prefix) {
        return entry.first.starts_with(prefix);
      });
    });
  }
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
