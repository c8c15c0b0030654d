#include "common/hub/hub_dataset.h"

#include <map>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/hub/hub_environment.h"
#include "common/hub/hub_file.h"
#include "common/hub/hub_listing.h"

namespace diloco {
namespace {

constexpr absl::string_view kDatasetScheme = "hf://datasets/";

// A file is opened several times: to detect its format, and for each column.
struct LastDownload {
  Mutex mu;
  std::string url ABSL_GUARDED_BY(mu);
  std::unique_ptr<BorrowedFile> file ABSL_GUARDED_BY(mu);
};

LastDownload& TheLastDownload() {
  static auto* const last = new LastDownload;
  return *last;
}

class ListedDataset final : public DatasetView {
 public:
  ListedDataset(const DatasetUrl& pinned, const HubFileInfos& files) {
    const std::string root =
        absl::StrCat(kDatasetScheme, pinned.name.ToString());
    url_ = JoinPath(root, pinned.path);
    directories_[root];
    for (const auto& [file, info] : files) {
      std::string path = root;
      for (const absl::string_view name : absl::StrSplit(file, '/')) {
        directories_[path].emplace(name);
        path = JoinPath(path, name);
      }
      files_[path] = info;
    }
  }

  std::string url() const override { return url_; }
  absl::Status status() const override { return status_; }
  HubFileInfo InfoOf(const std::string& path) const override {
    return files_.contains(path) ? files_.at(path) : HubFileInfo();
  }

  absl::StatusOr<std::unique_ptr<ReadableFile>> OpenForRead(
      const std::string& path) override {
    if (!files_.contains(path)) {
      return absl::NotFoundError(path + ": the dataset has no such file");
    }
    const absl::StatusOr<std::string> local = LocalFileOf(path);
    status_.Update(local.status());
    RETURN_IF_ERROR(local.status());
    return Posix()->OpenForRead(*local);
  }
  bool Exists(const std::string& path) override {
    return files_.contains(path) || directories_.contains(path);
  }
  absl::StatusOr<std::vector<std::string>> List(
      const std::string& path) override {
    const auto found = directories_.find(path);
    if (found == directories_.end()) {
      return absl::NotFoundError(path + ": the dataset has no such directory");
    }
    return std::vector<std::string>(found->second.begin(), found->second.end());
  }

 private:
  std::string url_;
  absl::Status status_;
  HubFileInfos files_;
  std::map<std::string, std::set<std::string>> directories_;
};

// The deepest directory that is sure to hold all that `pattern` matches.
std::string DirectoryToList(const std::string& pattern) {
  const size_t slash = pattern.rfind('/', pattern.find_first_of("*?["));
  return slash == std::string::npos ? "" : pattern.substr(0, slash);
}

}  // namespace

absl::StatusOr<DatasetUrl> ParseDatasetUrl(const std::string& url) {
  absl::string_view rest = url;
  const bool is_dataset = absl::ConsumePrefix(&rest, kDatasetScheme);
  const std::vector<std::string> parts =
      absl::StrSplit(rest, '/', absl::SkipEmpty());
  // As for huggingface_hub, these two kinds of revision keep their slashes, and
  // others write them as %2F.
  const bool is_ref = parts.size() >= 4 && parts[1].ends_with("@refs") &&
                      (parts[2] == "convert" || parts[2] == "pr");
  if (is_dataset && parts.size() >= 2) {
    const auto path = parts.begin() + (is_ref ? 4 : 2);
    std::optional<HubName> name = ParseHubName(absl::StrReplaceAll(
        absl::StrJoin(parts.begin(), path, "/"), {{"%2F", "/"}}));
    if (name.has_value()) {
      name->dataset = true;
      return DatasetUrl{*std::move(name),
                        absl::StrJoin(path, parts.end(), "/")};
    }
  }
  return absl::InvalidArgumentError(
      url + ": expected hf://datasets/OWNER/NAME[@REVISION][/PATH]");
}

absl::StatusOr<std::unique_ptr<DatasetView>> ViewDataset(
    const std::string& url) {
  ASSIGN_OR_RETURN(DatasetUrl dataset, ParseDatasetUrl(url));
  if (HubIsOffline()) {
    return absl::InvalidArgumentError(
        url +
        ": only the hub can list a dataset; unset HF_HUB_OFFLINE, or name the "
        "directory of a downloaded copy");
  }
  const auto newest = ListRevision(dataset.name, HubPatience::kWait);
  RETURN_IF_ERROR(WithContext(newest.status(), url));
  dataset.name.revision = newest->commit;
  const auto files = ListTree(dataset.name, DirectoryToList(dataset.path));
  RETURN_IF_ERROR(WithContext(files.status(), url));
  return std::make_unique<ListedDataset>(dataset, *files);
}

absl::StatusOr<std::string> LocalFileOf(const std::string& path) {
  if (!IsHubUrl(path)) return path;
  ASSIGN_OR_RETURN(const DatasetUrl dataset, ParseDatasetUrl(path));
  LastDownload& last = TheLastDownload();
  MutexLock lock(&last.mu);
  if (last.file == nullptr || last.url != path) {
    last.file.reset();
    auto file = BorrowHubFile(dataset.name, dataset.path);
    RETURN_IF_ERROR(WithContext(file.status(), path));
    last.url = path;
    last.file = *std::move(file);
  }
  return last.file->path();
}

void DeleteLastDatasetFile() {
  LastDownload& last = TheLastDownload();
  MutexLock lock(&last.mu);
  last.file.reset();
}

}  // namespace diloco
