#include "worker/tools/download.h"

#include <string>

#include "absl/strings/str_format.h"
#include "common/base/utf8.h"
#include "common/hub/hub.h"
#include "worker/tools/tool.h"

namespace diloco {
namespace {

absl::StatusOr<std::string> Download(const std::string& flag,
                                     const std::string& value, HubNeed need) {
  const std::optional<HubName> name = ParseHubName(value);
  if (!name.has_value()) {
    return absl::InvalidArgumentError(flag + " " + Printable(value) +
                                      ": expected OWNER/NAME[@REVISION]");
  }
  return FetchHubSnapshot(FileSystem::Posix(), *name, need);
}

}  // namespace

int RunDownload(const DownloadArguments& arguments) {
  const auto& [model, tokenizer] = arguments;
  if (model.empty() == tokenizer.empty()) {
    absl::FPrintF(stderr, "download: give either --model or --tokenizer\n");
    return kExitUsage;
  }
  const absl::StatusOr<std::string> dir =
      model.empty() ? Download("--tokenizer", tokenizer, HubNeed::kTokenizer)
                    : Download("--model", model, HubNeed::kModel);
  if (!dir.ok()) {
    absl::FPrintF(stderr, "download: %s\n", dir.status().message());
    return ExitCodeOfTool(dir.status());
  }
  absl::PrintF("%s\n", *dir);
  return kExitOk;
}

}  // namespace diloco
