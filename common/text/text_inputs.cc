#include "common/text/text_inputs.h"

#include <algorithm>
#include <map>
#include <set>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/data/split_names.h"
#include "common/hub/hub_dataset.h"
#include "common/io/pattern.h"
#include "common/text/dataset_directory.h"
#include "common/text/file_kinds.h"
#include "common/text/secret_files.h"
#include "common/text/split_layout.h"
#include "common/text/system_files.h"
#include "common/text/text_source.h"

namespace diloco {
namespace {

using InputNote = absl::FunctionRef<void(const std::string&)>;

// Looks at names such as train-00001-of-00004.parquet. Missing shards are
// reported only for a `whole` directory.
void NoteShardSets(const std::vector<std::string>& files, bool whole,
                   InputNote note) {
  std::map<std::string, std::map<uint64_t, uint64_t>> sets;  // Files by total.
  for (const std::string& path : files) {
    const size_t at = path.rfind("-of-");
    uint64_t total = 0;
    if (at == std::string::npos || path.find('/', at) != std::string::npos ||
        !absl::SimpleAtoi(path.substr(at + 4, 5), &total)) {
      continue;
    }
    ++sets[path.substr(0, path.find_last_not_of("0123456789", at - 1) + 1)]
          [total];
  }
  for (const auto& [stem, counts] : sets) {
    const auto [total, count] = *counts.begin();
    if (counts.size() > 1) {
      note(absl::StrFormat(
          "%s*: shards -of-%05d and -of-%05d are both read; if one set is "
          "left from an earlier save, remove it",
          Printable(stem), total, counts.rbegin()->first));
    } else if (whole && count < total) {
      note(absl::StrCat(Printable(stem), "*: only ", count, " of ", total,
                        " shards are here"));
    }
  }
}

// A pattern, or the shell's expansion of one, may match more than was meant.
void NoteSuspectNames(const std::vector<std::string>& named, InputNote note) {
  NoteShardSets(named, /*whole=*/false, note);
  std::vector<std::string> strays;
  bool records = false;
  for (const std::string& path : named) {
    if (IsCorpusMetadata(path) || IsSupportFile(path)) {
      strays.push_back(path);
    } else {
      records = records || HasRecords(KindOfFile(path));
    }
  }
  if (records && !strays.empty()) {
    note(ListSome(strays) +
         ": read as part of the corpus; name the directory to leave it out");
  }
}

void NoteRepeatedFiles(FileSystem* fs, const std::vector<std::string>& files,
                       InputNote note) {
  // Each directory is resolved only once.
  std::map<std::string, std::string> resolved;
  std::set<std::string> seen;
  for (const std::string& path : files) {
    const std::string target = fs->FollowLinks(path).value_or(path);
    const auto [dir, is_new] = resolved.try_emplace(DirName(target));
    if (is_new) dir->second = ResolvedPath(dir->first);
    if (!seen.insert(
                 JoinPath(dir->second, target.substr(target.rfind('/') + 1)))
             .second)
      note(path + ": is read more than once");
  }
}

void NoteMatchedDirectories(FileSystem* fs, const std::string& pattern,
                            InputNote note) {
  const auto names = fs->List(DirName(pattern));
  if (!names.ok()) return;
  for (const std::string& name : *names) {
    const std::string path = JoinPath(DirName(pattern), name);
    if (MatchesPattern(pattern.substr(pattern.rfind('/') + 1), name) &&
        fs->List(path).ok()) {
      note(path + ": skipped, because a pattern matches only files");
    }
  }
}

// The directories that match `pattern`, in which ** stands for any depth.
std::vector<std::string> DirsMatching(FileSystem* fs,
                                      const std::string& pattern) {
  if (fs->Exists(pattern) || DirName(pattern) == pattern) return {pattern};
  const std::string last = pattern.substr(pattern.rfind('/') + 1);
  const bool any_depth = last == "**";
  std::vector<std::string> parents = DirsMatching(fs, DirName(pattern));
  std::vector<std::string> found;
  for (size_t i = 0; i < parents.size(); ++i) {
    const auto names = fs->List(parents[i]);
    if (!names.ok()) continue;
    for (const std::string& name : *names) {
      const std::string dir = JoinPath(parents[i], name);
      if (!MatchesPattern(last, name) || !fs->List(dir).ok()) continue;
      if (!any_depth) {
        found.push_back(dir);
      } else if (fs->FollowLinks(dir).value_or("") == dir) {  // As in a shell.
        parents.push_back(dir);
      }
    }
  }
  return any_depth ? parents : found;
}

absl::StatusOr<std::vector<std::string>> ExpandInput(FileSystem* fs,
                                                     const std::string& pattern,
                                                     InputNote note) {
  if (pattern.find("://") != std::string::npos && !IsHubUrl(pattern)) {
    return absl::NotFoundError(
        pattern +
        ": is a URL; download the files first, or name a dataset on the hub as "
        "hf://datasets/OWNER/NAME/PATTERN");
  }
  const std::string parent = DirName(pattern);
  if (fs->Exists(parent) || parent.find_first_of("*?[") == std::string::npos) {
    NoteMatchedDirectories(fs, pattern, note);
    return FilesMatching(fs, pattern);
  }
  std::set<std::string> files;
  for (const std::string& dir : DirsMatching(fs, parent)) {
    const auto matches =
        FilesMatching(fs, dir + pattern.substr(pattern.rfind('/')));
    if (matches.ok()) files.insert(matches->begin(), matches->end());
  }
  if (files.empty()) return absl::NotFoundError(pattern + ": matches no file");
  return std::vector<std::string>(files.begin(), files.end());
}

}  // namespace

absl::StatusOr<std::vector<std::string>> FindTextInputs(
    FileSystem* local, const std::string& list, const TextOptions& given,
    InputNote note, DatasetView* view) {
  const std::vector<std::string> all = SplitPaths(local, list);
  ASSIGN_OR_RETURN(const std::vector<std::string> entries,
                   SelectListedPaths(all, given.split));
  const bool names_decide = entries.size() < all.size();
  TextOptions options = given;
  // A directory such as test/ has no such split inside it.
  if (names_decide && SplitOfKeyword(given.split) != kTrainSplit)
    options.split.clear();
  std::vector<std::string> files;
  std::vector<std::string>
      named;  // With patterns expanded, but not directories.
  bool has_directory = false;
  bool has_pattern = false;
  for (std::string path : entries) {
    std::unique_ptr<DatasetView> listed;
    DatasetView* hub = view;
    if (hub == nullptr && IsHubUrl(path)) {
      ASSIGN_OR_RETURN(listed, ViewDataset(path));
      hub = listed.get();
      path = hub->url();
      note("taking " + path);
    }
    FileSystem* const fs = hub != nullptr ? hub : local;
    if (path == kStandardInput || path == "/dev/stdin") {
      files.emplace_back(kStandardInput);
    } else if (path.starts_with("/dev/fd/") && !fs->OpenForRead(path).ok()) {
      return absl::InvalidArgumentError(
          path + ": is a pipe; send it to standard input and name that as -");
    } else if (fs->List(path).ok()) {
      auto chosen = FindDatasetFiles(fs, path, options, note);
      if (hub != nullptr) RETURN_IF_ERROR(hub->status());
      ASSIGN_OR_RETURN(const auto found, std::move(chosen));
      RETURN_IF_ERROR(RefuseSecretFiles(fs, found));
      NoteShardSets(found, /*whole=*/true, note);
      files.insert(files.end(), found.begin(), found.end());
      named.push_back(path);
      has_directory = true;
    } else {
      std::vector<std::string> matches = {path};
      if (!fs->Exists(path)) {
        ASSIGN_OR_RETURN(matches, ExpandInput(fs, path, note));
        if (!std::ranges::all_of(matches, IsSystemFile))
          std::erase_if(matches, IsSystemFile);
        ASSIGN_OR_RETURN(
            matches,
            SelectMatchedFiles(fs, path, std::move(matches), options, note));
        RETURN_IF_ERROR(RefuseSecretFiles(fs, matches));
        has_pattern = true;
      }
      files.insert(files.end(), matches.begin(), matches.end());
      named.insert(named.end(), matches.begin(), matches.end());
    }
  }
  const bool split_fits = options.split.empty() || has_pattern ||
                          names_decide || options.split == kAllSplits;
  if (!has_directory && (!options.subset.empty() || !split_fits)) {
    return absl::InvalidArgumentError(
        "--split and --subset choose among the files of a directory: name the "
        "dataset's directory, or omit them");
  }
  if (files.empty()) return absl::NotFoundError(list + kNoTextNote);
  if (const auto warning = HeldOutWarning(named);
      !warning.empty() && given.split.empty()) {
    note(warning);
  }
  NoteSuspectNames(named, note);
  NoteRepeatedFiles(local, files, note);
  return files;
}

absl::StatusOr<Digest> SampleDigest(const ReadableFile& file, uint64_t count) {
  constexpr uint64_t kSampleBytes = 4 << 10;
  ASSIGN_OR_RETURN(const uint64_t size, file.Size());
  std::string samples;
  std::string sample(std::min(size, kSampleBytes), '\0');
  for (uint64_t i = 0; i < count; ++i) {
    const uint64_t at = (size - sample.size()) * i / (count - 1);
    RETURN_IF_ERROR(file.ReadAt(at, absl::MakeSpan(sample)));
    samples += sample;
    if (sample.size() == size) break;
  }
  return Sha256(samples);
}

}  // namespace diloco
