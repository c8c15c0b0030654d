#include "worker/config.h"

#include <filesystem>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/config/document.h"
#include "common/config/expand.h"
#include "common/config/field_table.h"
#include "common/data/data_range.h"
#include "common/io/path.h"
#include "common/protocol/worker_name.h"
#include "common/security/credentials.h"
#include "common/security/http_proxy.h"
#include "worker/limits.h"
#include "worker/sync/device_name.h"

namespace diloco {
namespace {

// A chunk of 1 MiB must get through before either side gives its stream up.
constexpr uint64_t kSlowestBulk = 64 << 10;
constexpr char kNoFile[] = "no --config file";

// What people look for here although it belongs to the run.
constexpr const char* kRunKeys[] = {
    "model",   "data",      "train",     "sync",     "outer",
    "join",    "eval",      "keep",      "export",   "guard",
    "state",   "seed",      "interval",  "H",        "steps",
    "lr",      "batch",     "betas",     "momentum", "batch_tokens",
    "seq_len", "precision", "optimizer", "schedule", "weight_decay",
    "clip",    "tokens",    "codec",     "up",       "down",
    "preset",  "vocab"};

Value LineageId(std::string* target) {
  Value value;
  value.expected = "32 hexadecimal digits";
  value.read = [target](const Node& node) -> std::string {
    if (node.kind != Node::Kind::kScalar) return "it is not text";
    const absl::StatusOr<std::string> bytes = FromHex(node.text);
    if (!bytes.ok() || bytes->size() != 16) return "it is not a lineage";
    *target = *bytes;
    return "";
  };
  value.print = [target] { return QuoteText(ToHex(*target)); };
  return OrNone(std::move(value), target);
}

Value TimeoutOrNever(absl::Duration* target) {
  return OrWord(
      Duration(target, absl::Seconds(1), absl::Hours(24 * 365)), "never",
      [target] { return *target == absl::InfiniteDuration(); },
      [target] { *target = absl::InfiniteDuration(); });
}

// Paths expand by themselves.
Value Expanding(Value value) {
  value.read = [read = std::move(value.read)](Node node) {
    const absl::StatusOr<std::string> text = ExpandVariables(node.text);
    if (!text.ok()) return std::string(text.status().message());
    if (*text != node.text) node.quoted = false;
    node.text = *text;
    return read(node);
  };
  return value;
}

// Launchers make names from those of hosts and jobs, whatever their case and
// length.
Value AsWorkerName(Value value) {
  value.read = [read = std::move(value.read)](Node node) {
    node.text = FitWorkerName(node.text);
    return read(node);
  };
  return value;
}

// Takes any text, because the table would quote a bad one with its password.
// CheckProxy judges it.
Value ProxyUrl(std::string* target) {
  Value value = Text(target, kProxySyntax);
  value.read = [target](const Node& node) -> std::string {
    *target = node.text;
    return node.kind == Node::Kind::kScalar ? "" : "it is not text";
  };
  value.print = [target] { return QuoteText(WithoutPassword(*target)); };
  return OrNone(std::move(value), target);
}

absl::Status CheckProxy(std::string& url) {
  ASSIGN_OR_RETURN(url, ExpandVariables(url));
  return ParseProxy(url).status();
}

Node& SectionOf(Node& root, const std::string& name) {
  for (Node::Entry& entry : root.entries) {
    if (entry.key == name) return entry.value;
  }
  Node::Entry& added = root.entries.emplace_back();
  added.key = name;
  added.value.kind = Node::Kind::kMap;
  return added.value;
}

void Override(const WorkerOverrides& overrides, Node& root) {
  for (const auto& [key, text] : overrides.values) {
    Node::Entry given;
    const size_t dot = key.find('.');
    Node& section =
        dot == std::string::npos ? root : SectionOf(root, key.substr(0, dot));
    given.key = key.substr(dot + 1);
    given.value.kind = Node::Kind::kScalar;
    given.value.text = text;
    std::erase_if(section.entries, [&given](const Node::Entry& entry) {
      return entry.key == given.key ||
             (given.key == "shard" && entry.key == "mixture");
    });
    section.entries.push_back(std::move(given));
  }
}

}  // namespace

std::string CredentialsDirOf(const WorkerConfig& config) {
  return config.credentials.empty() ? JoinPath(config.scratch, "credentials")
                                    : config.credentials;
}

FieldTable WorkerFileTable(WorkerConfig* config, std::string* shard,
                           const std::string& base) {
  FieldTable table;
  const auto add_path = [&](std::string path, Value value, std::string doc) {
    table.Add({.path = std::move(path),
               .value = std::move(value),
               .doc = std::move(doc),
               .change = Change::kLocal});
  };
  const auto add = [&](std::string path, Value value, std::string doc) {
    add_path(std::move(path), Expanding(std::move(value)), std::move(doc));
  };
  add("coordinator", HostPort(&config->coordinator),
      "Address of the coordinator's `listen.control`. Required unless a token "
      "or credentials give it.");
  add("name", AsWorkerName(Name(&config->name)),
      "Name of this worker; must be unique in the run. Defaults to the host's. "
      "Capitals become lower case, and a long name is shortened. "
      "With TLS the invitation decides, and this tells the members of a pool "
      "apart.");
  add_path("credentials",
           OrNone(Path(&config->credentials, base), &config->credentials),
           "Directory of the key and certificates, instead of `credentials` in "
           "`scratch`.");
  add_path("proxy", ProxyUrl(&config->proxy),
           "HTTP proxy through which to reach the coordinator. Variables such "
           "as `https_proxy` are not followed.");
  add("run", OrNone(Name(&config->run), &config->run),
      "Refuse to join a run with any other name.");
  add("lineage", LineageId(&config->lineage),
      "Refuse to join any other lineage, such as after a rollback.");
  add("device",
      Text(&config->device, kDeviceNames,
           [](absl::string_view name) -> std::string {
             return IsDeviceName(absl::AsciiStrToLower(name))
                        ? ""
                        : "it is none of them";
           }),
      "The device that trains. auto is the first usable GPU, or else the CPU.");
  add("threads",
      OrWord(
          Count(&config->threads, 1u, kMaxThreads), "auto",
          [config] { return config->threads == 0; },
          [config] { config->threads = 0; }),
      "CPU threads. auto is the least of the CPU affinity, the cgroup quota "
      "and OMP_NUM_THREADS.");
  add_path("data_dir", Path(&config->data_dir, base),
           "Directory of the token shards.");
  add_path(
      "shard", OrNone(Path(shard, ""), shard),
      "Shard or file pattern to train on, relative to `data_dir`. Omit it for "
      "leased data.");
  add("mixture",
      OrNone(WeightMap(&config->mixture, kMaxSources), &config->mixture),
      "Files or patterns with sampling weights, instead of `shard`. After a "
      "change, each source continues where it was.");
  add_path("text", TextSpecs(&config->text, base),
           "This site's [private text](../data.md#private-text), instead of "
           "`shard`. It takes one entry.");
  add("dtype",
      Choice<TokenFormat>(&config->dtype, {{"uint16", TokenFormat::kUint16},
                                           {"uint32", TokenFormat::kUint32}}),
      "Token id width, for shards with no header or manifest.");
  add_path("scratch", Path(&config->scratch, base),
           "Directory for the session, checkpoints and outgoing updates. Each "
           "worker needs its own.");
  add("micro_batch", Count(&config->micro_batch, 0u, 1u << 20),
      "Sequences per forward pass; 0 is the whole batch. Smaller values save "
      "memory.");
  add("recompute",
      Choice<bool>(&config->recompute, {{"none", false}, {"full", true}}),
      "full recomputes each block's activations in the backward pass: less "
      "memory, more time, the same gradients.");
  add("island.launcher",
      Choice<Launcher>(&config->island.launcher, {{"auto", Launcher::kAuto},
                                                  {"slurm", Launcher::kSlurm},
                                                  {"none", Launcher::kNone}}),
      "What joins processes into one worker, besides `--ranks`. `auto` follows "
      "torchrun's variables, `slurm` joins the tasks of `srun`, and `none` "
      "ignores both.");
  std::vector<std::pair<std::string, std::optional<Sharding>>> shardings = {
      {"auto", std::nullopt}};
  for (const Sharding sharding : kShardings)
    shardings.emplace_back(ShardingName(sharding), sharding);
  add("island.shard", Choice(&config->island.shard, shardings),
      "What the ranks divide among themselves: `optimizer` is ZeRO 1, and "
      "`gradients` is ZeRO 2. `auto` takes the first mode that fits.");
  add("island.timeout",
      Duration(&config->island.timeout, absl::Seconds(1), absl::Hours(24)),
      "How long a rank may take to arrive, or be silent, before the island "
      "ends. A lone worker's device may be silent for at least twice as long.");
  add("connect_timeout",
      Duration(&config->connect_timeout, absl::Seconds(1), absl::Hours(24)),
      "How long to keep trying to join at startup.");
  add("give_up_after", TimeoutOrNever(&config->give_up_after),
      "Save a checkpoint and exit with 75 once the coordinator has not "
      "answered for this long.");
  add("idle_timeout", TimeoutOrNever(&config->idle_timeout),
      "Drain and exit with 75 after this long without work. Waiting for "
      "the rest of a round counts only after its deadline.");
  add("checkpoint.every",
      Duration(&config->checkpoint_every, absl::Seconds(1), absl::Hours(24)),
      "Time between checkpoints.");
  add("checkpoint.with_update", Bool(&config->checkpoint_with_update),
      "Also write a full checkpoint with every update. A killed CPU worker "
      "then resumes bit for bit, at 16 bytes a parameter of disk writes for "
      "each update.");
  add("drain_timeout",
      Duration(&config->drain_timeout, absl::Seconds(1), absl::Hours(24)),
      "Time that a stopping worker has to submit its work. Anything left stays "
      "on disk.");
  add("bulk.max_rate",
      OrWord(
          ByteRate(&config->bulk_max_rate, kSlowestBulk), "none",
          [config] { return config->bulk_max_rate == 0; },
          [config] { config->bulk_max_rate = 0; }),
      "Rate limit for uploads and for downloads, except from the hub.");
  add("listen.metrics",
      OrNone(MetricsAddress(&config->metrics), &config->metrics),
      "HTTP address for metrics.");
  for (const char* key : kRunKeys) {
    table.Refuse(key,
                 "a setting of the run: it belongs in the coordinator's "
                 "run.yaml, which hands it to every worker; remove it here");
  }
  table.Refuse("certificates", "the key is called `credentials`");
  return table;
}

absl::StatusOr<LoadedWorker> ParseWorkerConfig(
    const std::string& path, absl::string_view text,
    const WorkerOverrides& overrides) {
  ConfigErrors errors(path);
  Node root;
  if (!ParseDocument(text, &errors, &root)) return errors.ToStatus();
  LoadedWorker loaded;
  WorkerConfig& config = loaded.config;
  const std::string base = DirName(path);
  if (base != ".") {
    config.data_dir = base;
    config.scratch = JoinPath(base, config.scratch);
  }
  std::string shard;
  FieldTable table = WorkerFileTable(&config, &shard, base);
  // Without its space, "proxy: URL" is one unknown key, which would be quoted.
  for (Node::Entry& entry : root.entries) {
    if (entry.key.starts_with("proxy:")) entry.key = "proxy:...";
  }
  Override(overrides, root);
  table.Read(root, &errors);
  if (root.Find("coordinator") == nullptr && !overrides.has_token &&
      !HasCredentials(CredentialsDirOf(config))) {
    errors.Add(table.Where("coordinator"), path == kNoFile ? "" : "coordinator",
               path == kNoFile
                   ? "no run to join: set DILOCO_JOIN_TOKEN to a token from "
                     "`dilococtl invite`, or give the coordinator's HOST:PORT "
                     "in DILOCO_COORDINATOR if it has no TLS"
                   : "required key is missing; expected HOST:PORT here or in "
                     "--coordinator, or a token in DILOCO_JOIN_TOKEN");
  }
  if (const absl::Status proxy = CheckProxy(config.proxy); !proxy.ok())
    errors.Add(table.Where("proxy"), "proxy", proxy.message());
  for (auto& [name, weight] : config.mixture) {
    const absl::StatusOr<std::string> expanded = ExpandVariables(name);
    if (!expanded.ok())
      errors.Add(table.Where("mixture"), "mixture",
                 expanded.status().message());
    name = expanded.value_or(name);
  }
  if (!shard.empty() && !config.mixture.empty()) {
    errors.Add(table.Where("mixture"), "mixture",
               "cannot be combined with `shard`: keep one of them");
  }
  if (config.text.size() >
      (shard.empty() && config.mixture.empty() ? 1U : 0U)) {
    errors.Add(
        table.Where("text"), "text",
        "takes one entry, and cannot be combined with `shard` or `mixture`");
  }
  RETURN_IF_ERROR(errors.ToStatus());
  const auto in_data_dir = [&config](const std::string& name) {
    return name.empty() || name[0] == '/' || config.data_dir == "."
               ? name
               : JoinPath(config.data_dir, name);
  };
  std::error_code missing;
  config.names_data_dir =
      config.data_dir != base && config.data_dir != JoinPath(base, ".") &&
      !std::filesystem::equivalent(config.data_dir, ".", missing);
  config.shard = in_data_dir(shard);
  absl::AsciiStrToLower(&config.device);
  std::erase_if(config.mixture,
                [](const auto& source) { return source.second == 0; });
  for (auto& [name, weight] : config.mixture) name = in_data_dir(name);
  loaded.warnings = table.warnings();
  return loaded;
}

absl::StatusOr<LoadedWorker> LoadWorkerConfig(
    FileSystem* fs, const std::string& path, const WorkerOverrides& overrides) {
  if (path.empty()) {
    auto loaded = ParseWorkerConfig(kNoFile, "device: auto", overrides);
    if (loaded.ok()) return loaded;
    // Flags and variables have no position in a file.
    return absl::InvalidArgumentError(absl::StrReplaceAll(
        loaded.status().message(), {{absl::StrCat(kNoFile, ":1:1: "), ""}}));
  }
  ASSIGN_OR_RETURN(const std::string text, ReadConfigFile(fs, path));
  return ParseWorkerConfig(path, text, overrides);
}

absl::StatusOr<IslandSettings> ParseIslandSettings(
    const std::map<std::string, std::string>& values) {
  ASSIGN_OR_RETURN(
      const LoadedWorker loaded,
      ParseWorkerConfig("command line", "coordinator: unused:1", {values}));
  return loaded.config.island;
}

std::string PrintWorkerConfig(const WorkerConfig& config) {
  WorkerConfig copy = config;
  // The paths below data_dir, as the file has them.
  const auto below = [&config](std::string path) {
    const std::string prefix = absl::StrCat(config.data_dir, "/");
    if (path.compare(0, prefix.size(), prefix) == 0) {
      path.erase(0, prefix.size());
    }
    return path;
  };
  std::string shard = below(config.shard);
  for (auto& [name, weight] : copy.mixture) name = below(name);
  return WorkerFileTable(&copy, &shard, ".").Print();
}

}  // namespace diloco
