#include "worker/site_data.h"

#include <algorithm>
#include <utility>

#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/data/token_files.h"
#include "common/hub/hub_environment.h"
#include "common/text/text_inputs.h"
#include "worker/data/private_text.h"
#include "worker/runtime/read_ahead.h"
#include "worker/runtime/shard_source.h"
#include "worker/runtime/text_batches.h"

namespace diloco {
namespace {

Weights ShardsOf(const WorkerConfig& config) {
  return config.shard.empty() ? config.mixture : Weights{{config.shard, 1}};
}

absl::Status AsErrorOfText(const absl::Status& status) {
  return {status.code(), "text: " + WithTextKeys(status.message())};
}

absl::StatusOr<TextInputs> AwaitTextInputs(CoordinatorPort& port,
                                           absl::Duration patience) {
  const CancelFlag never = false;
  const Instant begin = Clock::Real()->Now();
  for (bool first = true;; first = false) {
    auto inputs = FetchTextInputs(
        [&](const TextRange& range) { return port.ReadText(range, never); });
    const absl::Status& status = inputs.status();
    if ((!absl::IsUnavailable(status) && !absl::IsDeadlineExceeded(status)) ||
        Clock::Real()->Now() - begin > patience)
      return inputs;
    if (first) {
      DILOCO_LOG(WARNING)
          << "cannot fetch the run's tokenizer yet, trying again: "
          << status.message();
    }
    if (WaitForShutdown(absl::Seconds(1)))
      return absl::CancelledError("asked to stop");
  }
}

absl::StatusOr<std::unique_ptr<BatchSource>> OpenPrivateText(
    const WorkerConfig& config, CoordinatorPort* port) {
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(const TextInputs inputs,
                   AwaitTextInputs(*port, config.connect_timeout));
  const absl::StatusOr<std::string> shard = TokenizePrivateText(
      fs, config.text[0], inputs, JoinPath(config.scratch, "private-shards"));
  RETURN_IF_ERROR(AsErrorOfText(shard.status()));
  ASSIGN_OR_RETURN(std::unique_ptr<BatchSource> data,
                   OpenMixedSource(fs, {{*shard, 1}}, config.dtype, config.name,
                                   "the text of " + config.name));
  data = ReadAhead(std::move(data), Threads::Real());
  const std::string held = JoinPath(DirName(*shard), kPrivateValidationName);
  if (fs->Exists(held)) {
    ASSIGN_OR_RETURN(data->validation, TokenFile::Open(fs, held, config.dtype));
  }
  return data;
}

}  // namespace

absl::Status CheckSiteData(const WorkerConfig& config) {
  FileSystem* const fs = FileSystem::Posix();
  for (const auto& [path, weight] : ShardsOf(config)) {
    if (fs->Exists(path)) continue;
    const absl::Status found = FindTokenFiles(fs, path).status();
    if (!found.ok()) {
      return absl::NotFoundError(absl::StrCat(
          found.message(),
          ": no such token file; `diloco-worker tokenize` makes one; name it "
          "with --shard, or as data_dir and shard in worker.yaml"));
    }
  }
  for (const NamedText& text : config.text) {
    if (IsHubUrl(text.path)) continue;
    RETURN_IF_ERROR(
        AsErrorOfText(FindTextInputs(fs, text.path, TextOptionsOf(text.spec),
                                     [](const std::string&) {})
                          .status()));
  }
  return absl::OkStatus();
}

absl::StatusOr<std::unique_ptr<BatchSource>> OpenSiteData(
    const WorkerConfig& config, CoordinatorPort* port) {
  FileSystem* const fs = FileSystem::Posix();
  const bool has_none = config.text.empty() && ShardsOf(config).empty() &&
                        !config.names_data_dir &&
                        !fs->Exists(JoinPath(config.data_dir, kManifestName));
  if (port == nullptr && (has_none || !config.text.empty())) return nullptr;
  if (has_none) {
    ConfineHubTo(JoinPath(config.scratch, "text-downloads"));
    return OpenRunText(
        {.fs = fs,
         .dir = JoinPath(config.scratch, "text-shards"),
         .read = std::bind_front(&CoordinatorPort::ReadText, port),
         .thread_count = std::clamp(static_cast<int>(UsableCpus()) / 4, 2, 8)});
  }
  if (!config.text.empty()) return OpenPrivateText(config, port);
  const Weights shards = ShardsOf(config);
  ASSIGN_OR_RETURN(
      std::unique_ptr<BatchSource> data,
      shards.empty() ? OpenDirectorySource(fs, config.data_dir, config.name)
                     : OpenMixedSource(fs, shards, config.dtype, config.name));
  return ReadAhead(std::move(data), Threads::Real());
}

}  // namespace diloco
