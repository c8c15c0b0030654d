// Presents files from memory or from the network to readers that want a path.
#ifndef COMMON_CORPUS_NAMED_FILES_H_
#define COMMON_CORPUS_NAMED_FILES_H_

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "common/io/memory_file.h"
#include "common/io/read_only_file_system.h"

namespace diloco {

class NamedFiles final : public ReadOnlyFileSystem {
 public:
  using Opener = std::function<absl::StatusOr<std::unique_ptr<ReadableFile>>()>;

  void Add(const std::string& path, Opener open) {
    files_[path] = std::move(open);
  }
  // `content` must outlive this object.
  void AddContent(const std::string& path, absl::string_view content) {
    Add(path, [content] {
      return std::make_unique<MemoryFile>(std::string(content));
    });
  }

  absl::StatusOr<std::unique_ptr<ReadableFile>> OpenForRead(
      const std::string& path) override {
    if (!Exists(path)) return absl::NotFoundError(path + " does not exist");
    return files_.at(path)();
  }
  bool Exists(const std::string& path) override {
    return files_.contains(path);
  }
  absl::StatusOr<std::vector<std::string>> List(
      const std::string& path) override {
    return absl::NotFoundError(path + " is not a directory");
  }

 private:
  std::map<std::string, Opener> files_;
};

}  // namespace diloco

#endif  // COMMON_CORPUS_NAMED_FILES_H_
