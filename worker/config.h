// A worker's local file (worker.yaml): what depends on this machine. Everything
// that belongs to the run comes from the coordinator at join; such a key here
// is an error that says so.
//
//   ASSIGN_OR_RETURN(LoadedWorker loaded, LoadWorkerConfig(fs, "worker.yaml"));
#ifndef WORKER_CONFIG_H_
#define WORKER_CONFIG_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "common/config/field_table.h"
#include "common/config/text_spec.h"
#include "common/config/values.h"
#include "common/data/token_format.h"
#include "common/io/file_system.h"
#include "worker/island/settings.h"

namespace diloco {

// Paths are absolute or relative to the process's directory (those in the file
// are relative to the file).
struct WorkerConfig {
  std::string coordinator;  // HOST:PORT. Empty: from token or credentials.
  std::string name;         // Empty: the certificate's or the host's.
  std::string credentials;  // Empty: inside `scratch`.
  std::string proxy;        // A URL, which may hold a password. Empty: none.
  std::string run;      // Joins only this run; empty: whatever is served there.
  std::string lineage;  // Likewise, 16 bytes; empty: not pinned.
  std::string device = "auto";
  uint32_t threads = 0;  // 0 (`auto`): one per core this process may use.
  std::string data_dir = ".";
  bool names_data_dir = false;  // Its value is not the default.
  // Full path: data_dir joined with the file's `shard`. Empty: the training
  // files of data_dir's dataset.json.
  std::string shard;
  // Several shards or patterns with their shares, likewise; instead of `shard`.
  Weights mixture;
  std::vector<NamedText> text;               // The site's own; at most one.
  TokenFormat dtype = TokenFormat::kUint16;  // Of a shard without a header.
  std::string scratch = "scratch";  // Session, checkpoints, outgoing updates.
  uint32_t micro_batch = 0;         // Windows at a time; 0: the whole batch.
  bool recompute = false;
  IslandSettings island;
  // How long the first join may find nobody before the worker gives up.
  absl::Duration connect_timeout = absl::Minutes(2);
  absl::Duration give_up_after = absl::InfiniteDuration();
  absl::Duration idle_timeout = absl::InfiniteDuration();
  absl::Duration checkpoint_every = absl::Minutes(5);
  bool checkpoint_with_update = false;
  // How long handing in what is done may take once the worker is to stop.
  absl::Duration drain_timeout = absl::Seconds(30);
  uint64_t bulk_max_rate = 0;  // Bytes per second each way; 0 (`none`): no cap.
  std::string metrics;         // HOST:PORT to serve /metrics on; empty: not.
};

std::string CredentialsDirOf(const WorkerConfig& config);

// What flags and the environment add to the file.
struct WorkerOverrides {
  std::map<std::string, std::string> values;  // By key; paths are absolute.
  bool has_token = false;
};

struct LoadedWorker {
  WorkerConfig config;
  std::vector<std::string> warnings;  // "file:line:col: key: message".
};

// INVALID_ARGUMENT with all errors, one a line as "file:line:col: path.to.key:
// message". Does not look at the data: the shard is opened at start. An empty
// `path` means no file.
absl::StatusOr<LoadedWorker> LoadWorkerConfig(
    FileSystem* fs, const std::string& path,
    const WorkerOverrides& overrides = {});
absl::StatusOr<LoadedWorker> ParseWorkerConfig(
    const std::string& path, absl::string_view text,
    const WorkerOverrides& overrides = {});

// From flags alone, by key.
absl::StatusOr<IslandSettings> ParseIslandSettings(
    const std::map<std::string, std::string>& values);

// `config` and `shard` outlive the table. `base` is the file's directory.
FieldTable WorkerFileTable(WorkerConfig* config, std::string* shard,
                           const std::string& base);

// Canonical YAML with every key; reads back to the same configuration, except
// that it hides the proxy's password.
std::string PrintWorkerConfig(const WorkerConfig& config);

}  // namespace diloco

#endif  // WORKER_CONFIG_H_
