#include "common/corpus/moved_source.h"

#include <algorithm>
#include <map>

#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/hub/hub_dataset.h"
#include "common/hub/hub_file.h"

namespace diloco {
namespace {

// Returns the directory that holds all the files, or the name of the only one.
std::string CommonPrefix(const RecipeSource& source) {
  std::string prefix = source.files[0].name;
  if (source.files.size() == 1) return prefix;
  for (const RecipeFile& file : source.files)
    prefix.erase(std::ranges::mismatch(prefix, file.name).in1, prefix.end());
  return prefix.substr(0, prefix.rfind('/') + 1);
}

absl::Status Differs(const RecipeFile& file, const char* how) {
  return absl::FailedPreconditionError(Printable(file.name) + how);
}

// A recipe of 0.6.0 has no hashes, but its commit may still exist.
void AddHashes(RecipeSource& pinned) {
  const std::string root = "hf://datasets/" + pinned.hub;
  const auto view = ViewDataset(JoinPath(root, CommonPrefix(pinned) + "*"));
  if (!view.ok()) return;
  for (RecipeFile& file : pinned.files)
    file.sample = (*view)->InfoOf(JoinPath(root, file.name)).hash;
}

absl::Status MatchNames(const RecipeSource& pinned, RecipeSource& now) {
  if (now.files.size() != pinned.files.size()) {
    return absl::FailedPreconditionError(
        absl::StrCat("it has ", now.files.size(), " files instead of ",
                     pinned.files.size()));
  }
  const TextLocation location = LocationOf(pinned, now);
  std::map<std::string, RecipeFile> by_old_name;
  for (const RecipeFile& file : now.files)
    by_old_name[location.from + file.name.substr(location.to.size())] = file;
  now.files.clear();
  for (const RecipeFile& file : pinned.files) {
    const auto found = by_old_name.find(file.name);
    if (found == by_old_name.end()) return Differs(file, " is missing");
    if (found->second.bytes != file.bytes)
      return Differs(file, " has another size");
    now.files.push_back(found->second);
  }
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<RecipeSource> MatchSource(FileSystem* fs, RecipeSource pinned,
                                         RecipeSource now,
                                         const std::string& root,
                                         const TextNote& note) {
  // The path, the subset and the split only choose the files.
  pinned.spec.path = now.spec.path;
  pinned.spec.subset = now.spec.subset;
  pinned.spec.split = now.spec.split;
  now.strict = pinned.strict;
  if (DecisiveOptions(pinned.spec) != DecisiveOptions(now.spec))
    return absl::FailedPreconditionError("it has other options");
  if (pinned.hub.empty() && !now.hub.empty())
    return absl::FailedPreconditionError("a local text cannot move to the hub");
  RETURN_IF_ERROR(MatchNames(pinned, now));
  if (!pinned.hub.empty() && pinned.files[0].sample == 0) AddHashes(pinned);
  bool verified = true;
  for (size_t i = 0; i < now.files.size(); ++i) {
    const RecipeFile& file = pinned.files[i];
    uint64_t found = now.files[i].sample;
    if (file.sample == 0 || found == 0) {
      if (pinned.hub == now.hub && file.name == now.files[i].name) continue;
      if (file.bytes == 0) return Differs(file, " has no known size or hash");
      verified = false;
      continue;
    }
    if (!pinned.hub.empty() && now.hub.empty()) {
      ASSIGN_OR_RETURN(const auto copy,
                       fs->OpenForRead(JoinPath(root, now.files[i].name)));
      ASSIGN_OR_RETURN(const std::string hash,
                       HubHashOf(*copy, /*git=*/file.sample % 2 == 1));
      found = ShortHubHash(hash);
    }
    if (found != file.sample) return Differs(file, " has other content");
  }
  if (!verified) {
    note(now.spec.path +
         " has the names and sizes of the run's files, and is taken for them. "
         "Their content cannot be compared, because the hub lists no hashes of "
         "them");
  }
  return now;
}

TextLocation LocationOf(const RecipeSource& pinned, const RecipeSource& now) {
  return {pinned.spec.name, now.hub, CommonPrefix(pinned), CommonPrefix(now),
          std::ranges::max(now.files, {}, &RecipeFile::bytes).name};
}

}  // namespace diloco
