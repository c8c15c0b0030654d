// Reads datasets on the hub a file at a time. A view presents a dataset as a
// directory tree, so that the code which selects local files also works on it.
//
//   ASSIGN_OR_RETURN(const auto view,
//                    ViewDataset("hf://datasets/OWNER/NAME/data/*.parquet"));
//   ASSIGN_OR_RETURN(const auto urls, FilesMatching(view.get(), view->url()));
//   ASSIGN_OR_RETURN(const std::string path, LocalFileOf(urls[0]));
#ifndef COMMON_HUB_HUB_DATASET_H_
#define COMMON_HUB_HUB_DATASET_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "common/hub/hub_listing.h"
#include "common/io/read_only_file_system.h"

namespace diloco {

inline bool IsHubUrl(const std::string& path) {
  return path.starts_with("hf://");
}

struct DatasetUrl {
  HubName name;
  // The path is relative to the repository, and may be a pattern or empty.
  std::string path;
};

// Parses hf://datasets/OWNER/NAME[@REVISION][/PATH].
absl::StatusOr<DatasetUrl> ParseDatasetUrl(const std::string& url);

// Presents a dataset as a read-only file system whose paths are hf:// URLs.
// Listing a directory needs no request, and opening a file downloads it. This
// class is not thread-safe.
class DatasetView : public ReadOnlyFileSystem {
 public:
  // Returns the requested URL, with a commit in place of the revision.
  virtual std::string url() const = 0;
  // Returns the error of the first failed download. A caller that treats an
  // unreadable file as missing must check this afterwards.
  virtual absl::Status status() const = 0;
  virtual HubFileInfo InfoOf(const std::string& path) const = 0;
};

// Fetches the list of all files that `url` can match, and returns a view of
// them.
absl::StatusOr<std::unique_ptr<DatasetView>> ViewDataset(
    const std::string& url);

// Downloads a file of a view and returns its local path. Any other path is
// returned as it is. The process keeps one download: open it at once, because
// the next one deletes it. This function is thread-safe.
absl::StatusOr<std::string> LocalFileOf(const std::string& path);

// Deletes the file that LocalFileOf downloaded last. If the process is killed
// first, a later one reuses the file.
void DeleteLastDatasetFile();

}  // namespace diloco

#endif  // COMMON_HUB_HUB_DATASET_H_
