// `dilococtl export`: a version as a Hugging Face directory. Takes the files
// that lead to it from the coordinator or out of its state directory, checks
// the digest of what they give, and writes the directory under its name only
// when it is complete.
#include <algorithm>
#include <atomic>
#include <cmath>
#include <cstdio>
#include <filesystem>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/config/numbers.h"
#include "common/io/file_system.h"
#include "common/io/path.h"
#include "common/io/remove_tree.h"
#include "common/io/shared_file_system.h"
#include "common/model/fragments.h"
#include "common/model/hf_directory.h"
#include "common/model/named_tensors.h"
#include "common/model/tokenizer_files.h"
#include "common/rpc/channel.h"
#include "common/rpc/grpc_transport.h"
#include "common/transfer/store_transfer.h"
#include "coordinator/cli/client.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/model_name.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/config/config.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/store_config.h"
#include "coordinator/export/description.h"
#include "coordinator/export/loss_text.h"
#include "coordinator/export/write_export.h"
#include "coordinator/offline/run_room.h"
#include "coordinator/remote/manifest.h"
#include "coordinator/versions/version_facts.h"
#include "nlohmann/json.hpp"

namespace diloco {
namespace {

// In a row, at most 5 s apart, before an unreachable coordinator is given up.
constexpr int kMaxRetries = 12;
// A version's files may be superseded while they are fetched.
constexpr int kMaxResolutions = 3;

// The directory is private, but new parents are also those of the export.
absl::Status CreateExportScratch(const std::string& dir) {
  RETURN_IF_ERROR(SharedFileSystem()->CreateDirs(DirName(dir)));
  return FileSystem::Posix()->CreateDirs(dir);
}

// Files on their way, in a directory that goes away with this object.
class Fetcher {
 public:
  Fetcher(const std::string& coordinator, std::string dir)
      : fs_(FileSystem::Posix()),
        dir_(std::move(dir)),
        transport_(MakeGrpcTransport(coordinator, ChannelKind::kBulk)) {
    options_.peer = coordinator;
    // Drawn before each retry: the place to count them.
    options_.draw = [this] {
      if (++retries_ >= kMaxRetries) cancel_ = true;
      return 1.0;
    };
  }

  ~Fetcher() { RemoveTree(fs_, dir_); }

  // The path of the file once it is here and verified.
  absl::StatusOr<std::string> Fetch(const std::string& name,
                                    const Digest& digest, uint64_t bytes) {
    RETURN_IF_ERROR(CreateExportScratch(dir_));
    const std::string path = JoinPath(dir_, name);
    retries_ = 0;
    const absl::Status status = DownloadFromStore(
        transport_.get(), options_, "", digest, bytes, path, cancel_);
    if (cancel_) {
      return absl::UnavailableError(
          absl::StrCat("coordinator ", options_.peer,
                       " became unreachable during the download"));
    }
    RETURN_IF_ERROR(status);
    return path;
  }

 private:
  FileSystem* const fs_;
  const std::string dir_;
  const std::unique_ptr<Transport> transport_;
  TransferOptions options_;
  int retries_ = 0;
  TransferCancel cancel_{false};
};

struct Wanted {
  std::string out;
  WeightType type = WeightType::kFp32;
  uint64_t shard_bytes = kDefaultShardBytes;
  std::optional<ModelName> version;
};

// With `downloads`, the version's files are first copied beside the output.
absl::Status CheckRoomForExport(const v1::ExportDescription& description,
                                const Wanted& wanted, bool downloads,
                                const std::string& state_dir) {
  uint64_t bytes = 0;
  for (const v1::FragmentFiles& fragment : description.fragments()) {
    for (const v1::FileRef& file : fragment.files()) {
      if (downloads) bytes += file.bytes();
      // The values are summed in a file of the snapshot's size.
      if (file.kind() == v1::FILE_KIND_IMAGE)
        bytes += file.bytes() + file.bytes() / 4 * BytesOf(wanted.type);
    }
  }
  FileSystem* const fs = FileSystem::Posix();
  return CheckRoomToWrite(fs, wanted.out, bytes, RoomOfRun(fs, state_dir));
}

// One attempt: NOT_FOUND when a file went meanwhile.
absl::StatusOr<v1::ExportDescription> ExportFromCoordinator(
    const Invocation& invocation, const Wanted& wanted,
    const std::string& scratch) {
  AdminClient client(invocation.coordinator);
  ASSIGN_OR_RETURN(v1::ExportDescription description,
                   client.DescribeExport(wanted.version));
  RETURN_IF_ERROR(CheckRoomForExport(description, wanted, /*downloads=*/true,
                                     description.state_dir()));
  Fetcher fetcher(invocation.coordinator, scratch);
  const std::atomic<bool> never{false};
  RETURN_IF_ERROR(WriteExport(
      SharedFileSystem(), description,
      {wanted.out, wanted.type, wanted.shard_bytes, JoinPath(scratch, "theta")},
      [&fetcher](const std::string& name, const Digest& digest,
                 uint64_t bytes) { return fetcher.Fetch(name, digest, bytes); },
      never));
  return description;
}

// The same from the state directory of a run file, which a coordinator may have
// in use.
absl::StatusOr<v1::ExportDescription> ExportFromDisk(
    const Invocation& invocation, const Wanted& wanted,
    const std::string& scratch) {
  FileSystem* const fs = FileSystem::Posix();
  // Loading the run file reports its errors.
  if (!ReadStoreSection(fs, invocation.Get("config")).ok())
    RETURN_IF_ERROR(LoadRunFile(invocation.Get("config")).status());
  ASSIGN_OR_RETURN(
      const auto from,
      RunSource::Open(
          invocation.Get(invocation.Has("state") ? "state" : "config"),
          RunSource::kObjects));
  const std::string& dir = from->dir();
  ASSIGN_OR_RETURN(const LoadedRun loaded,
                   LoadRunFile(invocation.Get("config"), {dir}));
  RunConfig config = loaded.config;
  if (from->bucket() != nullptr) config.state.dir = dir;
  ASSIGN_OR_RETURN(const JournalSummary journal,
                   SummariseWholeJournal(fs, dir));
  VersionStore versions(fs, dir);
  for (const Fact& fact : journal.facts) versions.Learn(fact);
  RETURN_IF_ERROR(CheckSameModel(invocation.Get("config"), config, dir,
                                 journal.state.layout_digest));
  ExportedRun run;
  run.run = journal.state.run;
  run.model_json = ModelJson(config.model);
  run.trained = TrainedAsOf(fs, config);
  run.fragments = config.sync.fragments;
  run.layout_digest = journal.state.layout_digest;
  run.bytes_per_token = config.data.bytes_per_token;
  std::map<std::string, std::string> tokenizer;
  for (const std::string& path : ExportFilesOf(fs, config)) {
    const std::string name = FlatFileName(path);
    tokenizer[name] = path;
    run.tokenizer.push_back({name, FileRef()});  // Found by name below.
  }
  ASSIGN_OR_RETURN(const VersionSource source,
                   SourceOf(fs, dir, journal, versions, wanted.version,
                            journal.state.newest.version, Instant()));
  const v1::ExportDescription description = MakeExportDescription(run, source);
  const bool in_store = from->bucket() != nullptr;
  RETURN_IF_ERROR(CheckRoomForExport(description, wanted, in_store,
                                     in_store ? loaded.config.state.dir : dir));
  RETURN_IF_ERROR(CreateExportScratch(scratch));
  const std::atomic<bool> never{false};
  const absl::Status written = WriteExport(
      SharedFileSystem(), description,
      {wanted.out, wanted.type, wanted.shard_bytes, JoinPath(scratch, "theta")},
      [&](const std::string& name, const Digest& digest,
          uint64_t) -> absl::StatusOr<std::string> {
        if (const auto file = tokenizer.find(name); file != tokenizer.end()) {
          return file->second;
        }
        const auto found = versions.Find(digest);
        if (!found.has_value())
          return absl::NotFoundError(absl::StrCat("is no longer in ", dir));
        if (from->bucket() == nullptr) return found->path;
        ASSIGN_OR_RETURN(const SliceManifest manifest,
                         LoadManifest(fs, found->path));
        RETURN_IF_ERROR(DownloadSliced(*from->bucket(), manifest, fs,
                                       JoinPath(scratch, name)));
        return JoinPath(scratch, name);
      },
      never);
  RemoveTree(fs, scratch);
  RETURN_IF_ERROR(written);
  return description;
}

absl::StatusOr<Wanted> ParseWanted(const Invocation& invocation) {
  Wanted wanted;
  std::string& out = wanted.out;
  out = invocation.Get("out");
  while (out.size() > 1 && out.back() == '/') out.pop_back();
  if (out.empty()) {
    return absl::InvalidArgumentError(
        "export needs --out DIR, a new or empty directory");
  }
  if (!IsVacant(FileSystem::Posix(), out)) {
    return absl::AlreadyExistsError(absl::StrCat(
        out, " exists; export writes a new directory, give another name"));
  }
  if (invocation.Has("dtype")) {
    const std::string name = invocation.Get("dtype");
    const auto* const type =
        std::find_if(std::begin(kWeightTypes), std::end(kWeightTypes),
                     [&](WeightType t) { return name == WeightTypeName(t); });
    if (type == std::end(kWeightTypes)) {
      return absl::InvalidArgumentError(
          absl::StrCat("--dtype ", name, ": expected one of fp32, bf16, fp16"));
    }
    wanted.type = *type;
  }
  if (invocation.Has("shard-size")) {
    const std::string error =
        ParseBytes(invocation.Get("shard-size"), &wanted.shard_bytes);
    if (!error.empty()) {
      return absl::InvalidArgumentError(absl::StrCat("--shard-size: ", error));
    }
    if (wanted.shard_bytes == 0) {
      return absl::InvalidArgumentError("--shard-size: must be positive");
    }
  }
  if (invocation.Has("version")) {
    ASSIGN_OR_RETURN(wanted.version,
                     ParseModelName("--version", invocation.Get("version")));
  }
  if (invocation.Has("state") && !invocation.Has("config")) {
    return absl::InvalidArgumentError(
        "--state DIR needs --config FILE, the run file of that run");
  }
  return wanted;
}

std::string CommandForBest(const Invocation& invocation,
                           const std::string& out) {
  std::string command =
      "dilococtl export --version best --out " + ShellWord(out + "-best");
  for (const char* flag : {"coordinator", "credentials", "config", "state",
                           "dtype", "shard-size"}) {
    if (invocation.Has(flag))
      absl::StrAppend(&command, " --", flag, " ",
                      ShellWord(invocation.Get(flag)));
  }
  return command;
}

void NoteIfUnfinished(const v1::ExportDescription& model) {
  for (const v1::SettingValue& setting : model.settings()) {
    uint64_t length = 0;
    if (setting.key() != "train.tokens" ||
        !absl::SimpleAtoi(setting.value(), &length) ||
        model.folded_tokens() >= length)
      continue;
    absl::FPrintF(stderr,
                  "note: this model is unfinished, with %.0f%% of the run's "
                  "tokens. A later export needs another directory.\n",
                  std::floor(100.0 * model.folded_tokens() / length));
  }
}

absl::Status RunExport(const Invocation& invocation) {
  ASSIGN_OR_RETURN(const Wanted wanted, ParseWanted(invocation));
  const std::string& out = wanted.out;
  FileSystem* const fs = FileSystem::Posix();
  // Under a name of its own: writing the model clears what is left beside it.
  // Beside the real path, as that of "." would lie inside it.
  std::error_code missing;
  const std::string real = std::filesystem::canonical(out, missing);
  const std::string fetched = absl::StrCat(missing ? out : real, ".fetched");
  RemoveLeftBeside(fs, fetched);
  const auto attempt =
      invocation.Has("config") ? ExportFromDisk : ExportFromCoordinator;
  absl::StatusOr<v1::ExportDescription> written;
  for (int i = 0; i < kMaxResolutions; ++i) {
    written = attempt(invocation, wanted, NewNameBeside(fs, fetched));
    if (!absl::IsNotFound(written.status())) break;
  }
  if (!written.ok() && written.status().message().empty()) {
    return written.status();  // It was told already.
  }
  if (absl::IsUnavailable(written.status()) && !invocation.Has("config")) {
    written = absl::UnavailableError(absl::StrCat(
        written.status().message(),
        ". To export without a coordinator, add --config RUN_FILE"));
  }
  RETURN_IF_ERROR(
      WithContext(written.status(), absl::StrCat("export to ", out)));
  const v1::ExportDescription& description = *written;
  if (!description.warning().empty()) {
    DILOCO_LOG(WARNING) << Printable(description.warning());
  }
  if (const std::string worse = WorseThanBestText(description);
      !worse.empty()) {
    absl::FPrintF(stderr, "warning: %s. %s\n", worse,
                  // A site gets no settings, and only the newest model.
                  description.settings().empty()
                      ? "The operator can export the best."
                      : "Export the best with:\n  " +
                            CommandForBest(invocation, missing ? out : real));
  }
  if (!invocation.Has("version")) NoteIfUnfinished(description);
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["out"] = out;
    json["run"] = description.run();
    json["version"] = description.version();
    json["versions"] = nlohmann::ordered_json::array();
    for (const v1::FragmentFiles& fragment : description.fragments()) {
      json["versions"].push_back(fragment.version());
    }
    json["folded_tokens"] = description.folded_tokens();
    if (description.has_losses())
      json["losses"] = MessageToJson(description.losses());
    std::printf("%s\n", JsonLine(json).c_str());
    return absl::OkStatus();
  }
  const ModelVersion model = {description.version(), {}, description.round()};
  std::printf("%s: %s of run %s, %s tokens\n", out.c_str(),
              model.Name().c_str(), description.run().c_str(),
              FormatCount(description.folded_tokens()).c_str());
  if (description.has_losses())
    absl::PrintF("validation loss: %s\n", LossesText(description.losses()));
  return absl::OkStatus();
}

}  // namespace

CommandSpec ExportCommand() {
  CommandSpec command;
  command.name = "export";
  command.summary = "export the model as a Hugging Face directory";
  command.flags = {
      {"out", "DIR", "output directory; new or empty (required)"},
      {"version", "VERSION", "version to export (default: the newest)"},
      {"dtype", "TYPE", "weight type: fp32 (default), bf16 or fp16"},
      {"shard-size", "SIZE", "maximum size of a weights file (default: 5GB)"},
      {"config", "FILE", "export offline from this run file's state.dir"},
      {"state", "DIR", "with --config: read this copy or backup instead"}};
  command.details =
      "Writes the configuration, safetensors weights, tokenizer and a model\n"
      "card, for transformers or diloco-worker sample. Works during a run.\n"
      "A run that has diverged needs --version.\n";
  command.details += kModelNameHelp;
  command.example =
      "  dilococtl export --out model\n"
      "  dilococtl export --out model-bf16 --dtype bf16\n"
      "  dilococtl export --credentials scratch/credentials --out model  # at "
      "a site\n"
      "  dilococtl export --config run.yaml --version 50 --out model-50\n";
  command.run = RunExport;
  return command;
}

}  // namespace diloco
