#include "common/hub/hub_cache.h"

#include <algorithm>
#include <nlohmann/json.hpp>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"
#include "common/hub/hub_environment.h"
#include "common/model/hf_directory.h"
#include "common/model/tokenizer_files.h"

namespace diloco {
namespace {

constexpr char kWeightsFile[] = "model.safetensors";
constexpr char kWeightsIndex[] = "model.safetensors.index.json";
// A directory with a file for each revision with a deferred commit. The file
// holds the current commit, a space and the deferred one.
constexpr char kDeferredRefs[] = ".deferred_refs";

std::set<std::string> FilesKnownByName() {
  std::set<std::string> names = {"config.json", kHfGenerationConfig};
  names.insert(std::begin(kTokenizerFileNames), std::end(kTokenizerFileNames));
  return names;
}

// The exports of a model for images or sound carry these.
bool IsProcessorFile(const std::string& file) {
  return file == "processor_config.json" ||
         file == "preprocessor_config.json" ||
         file == "video_preprocessor_config.json" ||
         file == "chat_template.json";
}

std::string AbsenceMark(const HubName& pinned, const std::string& file) {
  return pinned.InCache(absl::StrCat(".no_exist/", pinned.revision, "/", file));
}

// The listing that huggingface_hub's snapshot_download leaves. Empty if there
// is none.
std::set<std::string> CachedListing(FileSystem* fs, const HubName& pinned) {
  const auto tree = nlohmann::json::parse(
      ReadFile(fs, pinned.InCache("trees/" + pinned.revision + ".json"))
          .value_or(""),
      nullptr, /*allow_exceptions=*/false);
  std::set<std::string> files;
  if (tree.contains("files") && tree["files"].is_object()) {
    for (const auto& file : tree["files"].items()) files.insert(file.key());
  }
  return files;
}

std::string DeferredRef(const HubName& name) {
  return JoinPath(name.InCache(kDeferredRefs),
                  absl::StrReplaceAll(name.revision, {{"/", "%2F"}}));
}

std::string ReadRef(FileSystem* fs, const HubName& name) {
  std::string commit =
      ReadFile(fs, name.InCache("refs/" + name.revision)).value_or("");
  absl::StripAsciiWhitespace(&commit);
  return commit;
}

absl::Status WriteRef(const std::string& path, const std::string& text) {
  FileSystem* const fs = HubCacheFileSystem();
  if (ReadFile(fs, path).value_or("") == text) return absl::OkStatus();
  RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
  const std::string own = NewNameBeside(fs, path);  // Others may write it too.
  RETURN_IF_ERROR(WriteFileAtomic(fs, own, text));
  return fs->Rename(own, path);
}

}  // namespace

std::vector<std::string> FilesBesideWeights(
    const std::set<std::string>& files) {
  const std::set<std::string> known = FilesKnownByName();
  std::vector<std::string> wanted;
  for (const std::string& file : files) {
    if (known.contains(file) || IsProcessorFile(file) ||
        (file == kWeightsIndex && !files.contains(kWeightsFile)) ||
        (DirName(file) == kChatTemplateDir &&
         IsPlainFileName(FlatFileName(file)))) {
      wanted.push_back(file);
    }
  }
  return wanted;
}

absl::StatusOr<std::vector<std::string>> WeightFiles(FileSystem* fs,
                                                     const std::string& dir) {
  const std::string index = JoinPath(dir, kWeightsIndex);
  if (!fs->Exists(index) || fs->Exists(JoinPath(dir, kWeightsFile))) {
    return std::vector<std::string>{kWeightsFile};
  }
  ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, index));
  std::set<std::string> shards;
  try {
    const auto json = nlohmann::json::parse(text);
    for (const auto& shard : json.at("weight_map")) {
      shards.insert(shard.get<std::string>());
    }
  } catch (const nlohmann::json::exception&) {
    shards.clear();
  }
  if (shards.empty() || !std::ranges::all_of(shards, IsPlainFileName)) {
    return absl::InvalidArgumentError(
        index + ": expected a weight_map of files in the same directory");
  }
  return std::vector<std::string>(shards.begin(), shards.end());
}

std::optional<HubName> CachedCommit(FileSystem* fs, HubName name) {
  if (!IsCommitHash(name.revision)) name.revision = ReadRef(fs, name);
  if (IsCommitHash(name.revision) && fs->Exists(name.Snapshot())) return name;
  return std::nullopt;
}

absl::Status RecordCommit(const HubName& name, const std::string& commit) {
  if (name.revision == commit) return absl::OkStatus();
  HubCacheFileSystem()->Remove(DeferredRef(name)).IgnoreError();
  return WriteRef(name.InCache("refs/" + name.revision), commit);
}

absl::Status DeferCommit(const HubName& name, const std::string& commit) {
  return WriteRef(
      DeferredRef(name),
      absl::StrCat(ReadRef(HubCacheFileSystem(), name), " ", commit));
}

std::optional<HubName> DeferredCommit(FileSystem* fs, HubName name) {
  const std::string note = ReadFile(fs, DeferredRef(name)).value_or("");
  const std::string current = ReadRef(fs, name) + " ";
  if (!note.starts_with(current)) return std::nullopt;
  name.revision = note.substr(current.size());
  return CachedCommit(fs, name);
}

absl::Status RecordDeferredCommit(const HubName& pinned) {
  FileSystem* const fs = HubCacheFileSystem();
  const std::string dir = pinned.InCache(kDeferredRefs);
  if (!fs->Exists(dir)) return absl::OkStatus();
  ASSIGN_OR_RETURN(const auto files, fs->List(dir));
  for (const std::string& file : files) {
    const HubName name{pinned.repo, absl::StrReplaceAll(file, {{"%2F", "/"}})};
    const std::optional<HubName> deferred = DeferredCommit(fs, name);
    if (deferred.has_value() && deferred->revision == pinned.revision) {
      RETURN_IF_ERROR(RecordCommit(name, pinned.revision));
    }
  }
  return absl::OkStatus();
}

absl::Status RecordAbsentFiles(const HubName& pinned,
                               const std::set<std::string>& files) {
  FileSystem* const fs = HubCacheFileSystem();
  for (const std::string& file : FilesKnownByName()) {
    const std::string mark = AbsenceMark(pinned, file);
    if (files.contains(file) || fs->Exists(mark)) continue;
    RETURN_IF_ERROR(fs->CreateDirs(DirName(mark)));
    RETURN_IF_ERROR(fs->OpenForWrite(mark).status());
  }
  return absl::OkStatus();
}

SnapshotGaps FindSnapshotGaps(FileSystem* fs, const HubName& pinned) {
  const auto cached = [&](const std::string& file) {
    return fs->Exists(JoinPath(pinned.Snapshot(), file));
  };
  const std::set<std::string> listing = CachedListing(fs, pinned);
  SnapshotGaps gaps;
  gaps.certain = !listing.empty();
  std::set<std::string> files = gaps.certain ? listing : FilesKnownByName();
  // transformers asks for one form of the vocabulary, and one is enough.
  if (cached("tokenizer.json") || cached("tokenizer.model")) {
    for (const char* form : {"tokenizer.model", "vocab.json", "merges.txt"}) {
      files.erase(form);
    }
  }
  for (const std::string& file : FilesBesideWeights(files)) {
    // A run needs no processor, so a cache without one is complete.
    if (!cached(file) && !IsProcessorFile(file) &&
        !fs->Exists(AbsenceMark(pinned, file))) {
      gaps.files.push_back(file);
    }
  }
  return gaps;
}

}  // namespace diloco
