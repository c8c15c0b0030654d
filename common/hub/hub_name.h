// Parses the name of a model or dataset on the hub, and locates it in the
// standard Hugging Face cache.
#ifndef COMMON_HUB_HUB_NAME_H_
#define COMMON_HUB_HUB_NAME_H_

#include <optional>
#include <string>

#include "common/io/file_system.h"

namespace diloco {

struct HubName {
  std::string repo;               // OWNER/NAME
  std::string revision = "main";  // A branch, a tag or a commit.
  bool dataset = false;

  std::string ToString() const { return repo + "@" + revision; }
  const char* Kind() const { return dataset ? "datasets" : "models"; }
  // Returns the repository's folder in the cache, such as
  // "models--OWNER--NAME".
  std::string Folder() const;
  // Returns the path of `entry` in the repository's part of the cache.
  std::string InCache(const std::string& entry) const;
  // Returns the model's directory. The revision must be a commit.
  std::string Snapshot() const { return InCache("snapshots/" + revision); }
};

bool IsCommitHash(const std::string& text);

// Parses OWNER/NAME or OWNER/NAME@REVISION.
std::optional<HubName> ParseHubName(const std::string& text);

// Works like ParseHubName, but returns nullopt if `text` looks like a path
// relative to `base`. An existing path always counts. Text without a
// revision also counts as a path if its directory exists, or if it ends in
// .json or .model.
std::optional<HubName> HubNameUnlessLocal(FileSystem* fs,
                                          const std::string& text,
                                          const std::string& base = ".");

// Returns the name whose Snapshot() is `dir`, or nullopt if `dir` is not a
// model's snapshot in the cache.
std::optional<HubName> HubNameOfSnapshot(const std::string& dir);

}  // namespace diloco

#endif  // COMMON_HUB_HUB_NAME_H_
