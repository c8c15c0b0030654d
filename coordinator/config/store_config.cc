#include "coordinator/config/store_config.h"

#include <filesystem>

#include "absl/strings/str_cat.h"
#include "common/base/host_port.h"
#include "common/base/status_macros.h"
#include "common/config/document.h"
#include "coordinator/aggregate/merge_rules.h"

namespace diloco {

void AddStoreFields(FieldTable& table, StoreLocation* store,
                    const std::string& base) {
  const Change local = Change::kLocal;
  table.Add(
      {.path = "store.url",
       .value = OrNone(Text(&store->url, "s3://BUCKET/PREFIX", StoreUrlProblem),
                       &store->url),
       .doc = "Keep the run in this S3-compatible store, or with `gs://` in "
              "Google Cloud Storage. Workers then use it directly. "
              "`state.dir` becomes a small cache.",
       .change = local});
  table.Add({.path = "store.endpoint",
             .value = OrNone(
                 Text(&store->endpoint, "https://HOST[:PORT]", EndpointProblem),
                 &store->endpoint),
             .doc = "Address of the store, the same for all machines. "
                    "Otherwise `AWS_ENDPOINT_URL`, the AWS profile's, or AWS.",
             .change = local});
  table.Add({.path = "store.addressing",
             .value = Choice(&store->addressing,
                             {{"auto", StoreLocation::kAuto},
                              {"path", StoreLocation::kPath},
                              {"virtual", StoreLocation::kVirtual}}),
             .doc = "Whether URLs name the bucket in their path or in the host "
                    "name. `auto` follows the AWS profile, or else is "
                    "`virtual` for AWS and `path` elsewhere.",
             .change = local});
  table.Add({.path = "store.region",
             .value = OrNone(Name(&store->region), &store->region),
             .doc = "Region of the bucket. Otherwise `AWS_REGION`, the AWS "
                    "profile's, or us-east-1.",
             .change = local});
  table.Add(
      {.path = "store.credentials",
       .value = OrNone(Path(&store->credentials, base), &store->credentials),
       .doc = "AWS credentials file with keys or a `credential_process`, which "
              "is read again when it changes. "
              "Otherwise the usual "
              "`AWS_*` variables apply.",
       .change = local});
  table.Add({.path = "store.takeover_after",
             .value = Duration(&store->takeover_after, absl::Seconds(2),
                               absl::Hours(1)),
             .doc = "Silence of the leader after which a standby takes over.",
             .change = local});
}

void CheckStore(const RunFile& file) {
  const RunConfig& config = file.config;
  if (config.store.url.empty()) {
    if (!config.store.endpoint.empty() && !file.table.IsSet("store.url"))
      file.Error("store.url",
                 "is missing; expected s3://BUCKET/PREFIX, or none");
    return;
  }
  const MergeRule* const merge = FindRule(MergeRules(), config.sync.merge_rule);
  if (merge != nullptr && merge->factors != nullptr) {
    file.Error(
        "sync.merge_rule",
        absl::StrCat(merge->name,
                     " needs whole tensors, but a store aggregates slice by "
                     "slice; set sync.merge_rule to mean, or to trimmed_mean "
                     "against outliers"));
  }
  if (config.sync.zstd)
    file.Warn("store.url",
              "transfers through a store are not compressed with zstd");
}

absl::StatusOr<StoreSection> ReadStoreSection(FileSystem* fs,
                                              const std::string& path) {
  ASSIGN_OR_RETURN(const std::string text, ReadConfigFile(fs, path));
  const std::string base = DirName(path);
  RunConfig config;
  if (base != ".") config.state.dir = JoinPath(base, config.state.dir);
  RunFileExtras extras;
  FieldTable table = RunFileTable(&config, &extras, base);
  ConfigErrors errors(path);
  if (Node root; ParseDocument(text, &errors, &root)) table.Read(root, &errors);
  RETURN_IF_ERROR(errors.ToStatus());
  // The state directory records it for tools that run elsewhere.
  if (std::string& keys = config.store.credentials; !keys.empty()) {
    std::error_code ignored;
    keys = std::filesystem::absolute(keys, ignored);
  }
  std::string control = config.listen.control;
  if (!config.security.hosts.empty())
    control = ReplaceHost(control, config.security.hosts[0]);
  return StoreSection{config.store, config.run, config.state.dir, control};
}

}  // namespace diloco
