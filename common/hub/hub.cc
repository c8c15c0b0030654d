#include "common/hub/hub.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/hub/hub_cache.h"
#include "common/hub/hub_environment.h"
#include "common/hub/hub_file.h"
#include "common/hub/hub_listing.h"
#include "common/model/hf_directory.h"

namespace diloco {
namespace {

// In any format: one that we cannot read must end in an error.
bool HoldsWeights(const std::string& file) {
  static constexpr const char* kEndings[] = {
      ".safetensors", ".index.json", ".bin", ".pt",      ".pth",
      ".ckpt",        ".gguf",       ".h5",  ".msgpack", ".onnx"};
  return std::ranges::any_of(
      kEndings, [&](const char* ending) { return file.ends_with(ending); });
}

// A repository without config.json is only a tokenizer.
bool LacksWeights(FileSystem* fs, const std::string& dir) {
  const auto files = WeightFiles(fs, dir);
  return fs->Exists(JoinPath(dir, "config.json")) &&
         (!files.ok() ||
          !std::ranges::all_of(*files, [&](const std::string& file) {
            return fs->Exists(JoinPath(dir, file));
          }));
}

bool HasModel(FileSystem* fs, const std::string& dir) {
  return fs->Exists(JoinPath(dir, "config.json")) && !LacksWeights(fs, dir);
}

// Weights in any format count, because other programs share the cache.
bool HasAnyWeights(FileSystem* fs, const std::string& dir) {
  const auto files = fs->List(dir);
  return files.ok() && std::ranges::any_of(*files, [](const std::string& file) {
           return HoldsWeights(file) && !file.ends_with(".index.json");
         });
}

// Returns advice that names a cached commit with all its weights, or "".
std::string CachedModelAdvice(FileSystem* fs, const HubName& name) {
  const auto commits = fs->List(name.InCache("snapshots"));
  if (!commits.ok()) return "";
  for (const std::string& commit : *commits) {
    const HubName other{name.repo, commit};
    if (HasModel(fs, other.Snapshot())) {
      return "; to use the cached weights, name " + other.ToString();
    }
  }
  return "";
}

// Points the revision of `name` at `pinned`. If that would hide cached weights,
// the revision moves only once FetchHubWeights has completed `pinned`.
absl::Status MoveRevision(FileSystem* fs, const HubName& name,
                          const HubName& pinned, HubNeed need) {
  const std::optional<HubName> cached = CachedCommit(fs, name);
  if (need == HubNeed::kModel || !cached.has_value() ||
      cached->revision == pinned.revision ||
      !HasAnyWeights(fs, cached->Snapshot()) ||
      HasModel(fs, pinned.Snapshot())) {
    return RecordCommit(name, pinned.revision);
  }
  DILOCO_LOG(INFO) << "offline mode keeps " << cached->ToString()
                   << " until the weights of the newer commit are downloaded";
  return DeferCommit(name, pinned.revision);
}

void WarnUnlessRecorded(const HubName& pinned, const absl::Status& recorded) {
  if (recorded.ok()) return;
  DILOCO_LOG(WARNING) << "offline mode will not find " << pinned.ToString()
                      << ": " << recorded.message();
}

std::string NameAsWritten(const HubName& name) {
  return name.revision == "main" ? name.repo : name.ToString();
}

SnapshotGaps GapsFor(HubNeed need, FileSystem* fs, const HubName& pinned) {
  SnapshotGaps gaps = FindSnapshotGaps(fs, pinned);
  if (need == HubNeed::kTokenizer) {
    std::erase_if(gaps.files, [](const std::string& file) {
      return file == kHfGenerationConfig || HoldsWeights(file);
    });
  }
  return gaps;
}

std::string DescribeGaps(const SnapshotGaps& gaps) {
  return absl::StrCat("the cached copy ", gaps.certain ? "lacks " : "may lack ",
                      absl::StrJoin(gaps.files, ", "));
}

// Offline mode asks for the cache as it is, so a doubt is only a warning,
// unless it concerns the tokenizer itself.
absl::StatusOr<std::string> UseOffline(FileSystem* fs, const HubName& pinned,
                                       HubNeed need) {
  std::string dir = pinned.Snapshot();
  const SnapshotGaps gaps = GapsFor(need, fs, pinned);
  if (!gaps.files.empty()) {
    const std::string doubt =
        absl::StrCat(pinned.repo, ": ", DescribeGaps(gaps),
                     "; run `diloco-worker download` once without "
                     "HF_HUB_OFFLINE");
    if (gaps.certain || (std::ranges::count(gaps.files, "tokenizer.json") > 0 &&
                         !fs->Exists(JoinPath(dir, "tokenizer.model")))) {
      return absl::InvalidArgumentError(
          absl::StrCat(doubt, ", or name the directory ", dir));
    }
    DILOCO_LOG(WARNING) << doubt;
  }
  if (need == HubNeed::kModel && LacksWeights(fs, dir)) {
    RETURN_IF_ERROR(FetchHubWeights(fs, dir));
  }
  return dir;
}

absl::StatusOr<std::string> FetchNewest(FileSystem* fs, const HubName& name,
                                        HubNeed need, HubPatience patience) {
  const absl::StatusOr<HubListing> listing = ListRevision(name, patience);
  RETURN_IF_ERROR(WithContext(listing.status(), NameAsWritten(name)));
  const HubName pinned{name.repo, listing->commit};
  const std::vector<std::string> files = FilesBesideWeights(listing->files);
  if (files.empty()) {
    return absl::InvalidArgumentError(
        name.repo +
        ": has neither config.json nor a tokenizer; for a GGUF or adapter "
        "repository, name the model it was made from");
  }
  RETURN_IF_ERROR(FetchHubFiles(pinned, files));
  // A read-only cache may hold all that is needed now.
  RecordAbsentFiles(pinned, listing->files).IgnoreError();
  if (need == HubNeed::kModel) {
    if (std::ranges::any_of(listing->files, HoldsWeights)) {
      RETURN_IF_ERROR(FetchHubWeights(fs, pinned.Snapshot()));
    } else {
      DILOCO_LOG(INFO) << name.repo << " has no weights";
    }
  }
  // Until now, the revision has led to the previous complete snapshot.
  WarnUnlessRecorded(pinned, MoveRevision(fs, name, pinned, need));
  return pinned.Snapshot();
}

}  // namespace

absl::StatusOr<std::string> FetchHubSnapshot(FileSystem* fs,
                                             const HubName& name,
                                             HubNeed need) {
  std::optional<HubName> cached = CachedCommit(fs, name);
  if (!cached.has_value()) {
    return FetchNewest(fs, name, need, HubPatience::kWait);
  }
  // Another program may have cached the weights without their tokenizer.
  if (need == HubNeed::kTokenizer &&
      !GapsFor(need, fs, *cached).files.empty()) {
    cached = DeferredCommit(fs, name).value_or(*cached);
  }
  if (HubIsOffline()) return UseOffline(fs, *cached, need);
  const SnapshotGaps gaps = GapsFor(need, fs, *cached);
  const bool complete =
      gaps.files.empty() &&
      (need == HubNeed::kTokenizer || !LacksWeights(fs, cached->Snapshot()));
  absl::StatusOr<std::string> newest = FetchNewest(
      fs, name, need, complete ? HubPatience::kAskOnce : HubPatience::kWait);
  if (newest.ok() || absl::IsCancelled(newest.status())) return newest;
  if (!gaps.files.empty()) {
    return absl::Status(
        newest.status().code(),
        absl::StrCat(newest.status().message(), " (", DescribeGaps(gaps),
                     "; to use it as it is, name the directory ",
                     cached->Snapshot(), ")"));
  }
  if (!complete && need == HubNeed::kModel) return newest;
  DILOCO_LOG(WARNING) << "using the cached " << cached->ToString() << ": "
                      << newest.status().message();
  return cached->Snapshot();
}

absl::Status FetchHubWeights(FileSystem* fs, const std::string& dir) {
  const std::optional<HubName> name = HubNameOfSnapshot(dir);
  if (!name.has_value()) return absl::OkStatus();
  // An unsupported model is refused before gigabytes are downloaded.
  RETURN_IF_ERROR(WithContext(ReadHfConfig(fs, dir).status(), name->repo));
  return FetchWeightsOfAnyFamily(fs, dir);
}

absl::Status FetchWeightsOfAnyFamily(FileSystem* fs, const std::string& dir) {
  const std::optional<HubName> name = HubNameOfSnapshot(dir);
  if (!name.has_value()) return absl::OkStatus();
  ASSIGN_OR_RETURN(const auto files, WeightFiles(fs, dir));
  absl::Status fetched = FetchHubFiles(*name, files);
  if (fetched.ok()) WarnUnlessRecorded(*name, RecordDeferredCommit(*name));
  if (fetched.ok() || absl::IsCancelled(fetched)) return fetched;
  if (!absl::IsNotFound(fetched)) {
    return absl::Status(
        fetched.code(),
        absl::StrCat(fetched.message(), CachedModelAdvice(fs, *name)));
  }
  return absl::NotFoundError(absl::StrCat(
      fetched.message(), "; convert other formats to safetensors first"));
}

absl::StatusOr<std::string> LocateTokenizer(FileSystem* fs,
                                            const std::string& value) {
  const std::optional<HubName> name = HubNameUnlessLocal(fs, value);
  if (!name.has_value()) return value;
  return FetchHubSnapshot(fs, *name, HubNeed::kTokenizer);
}

absl::StatusOr<std::string> LocateModel(FileSystem* fs,
                                        const std::string& value) {
  const std::optional<HubName> name = HubNameUnlessLocal(fs, value);
  if (name.has_value()) return FetchHubSnapshot(fs, *name, HubNeed::kModel);
  RETURN_IF_ERROR(FetchHubWeights(fs, value));
  return value;
}

}  // namespace diloco
