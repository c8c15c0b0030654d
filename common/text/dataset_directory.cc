#include "common/text/dataset_directory.h"

#include <algorithm>
#include <filesystem>
#include <map>
#include <nlohmann/json.hpp>
#include <set>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/data/dataset_manifest.h"
#include "common/data/split_names.h"
#include "common/io/path.h"
#include "common/io/pattern.h"
#include "common/text/dataset_card.h"
#include "common/text/file_kinds.h"
#include "common/text/secret_files.h"
#include "common/text/split_layout.h"

namespace diloco {
namespace {

using Paths = std::vector<std::string>;
using Splits = std::map<std::string, Paths>;

constexpr char kNameIt[] = "; name it explicitly if it is part of the corpus";
constexpr char kShardNumbers[] =
    "-[0-9][0-9][0-9][0-9][0-9]-of-[0-9][0-9][0-9][0-9][0-9]";

std::string LastPart(const std::string& path) {
  return path.substr(path.rfind('/') + 1);
}

// `path` without the directory `dir` in front.
std::string Below(const std::string& dir, const std::string& path) {
  if (dir.empty()) return path;
  return path.substr(JoinPath(dir, "x").size() - 1);
}

// The member `key` of the JSON object in `path`; null if there is none.
nlohmann::json MemberOfFile(FileSystem* fs, const std::string& path,
                            const char* key) {
  const std::string text = ReadFile(fs, path, 64 << 20).value_or("");
  if (text.empty() || !CheckJsonText(text).ok()) return nullptr;
  const auto json = nlohmann::json::parse(MaskNonFinite(text), nullptr, false);
  return json.contains(key) ? json[key] : nlohmann::json();
}

absl::Status RefuseOtherLayouts(const std::string& dir, const Paths& names) {
  static constexpr struct {
    const char* sign;
    const char* layout;
  } kLayouts[] = {{"_delta_log", "a Delta Lake table"},
                  {".hoodie", "a Hudi table"},
                  {"*.metadata.json", "the metadata of an Iceberg table"},
                  {"_versions", "a Lance dataset"},
                  {"*.mds", "a MosaicML dataset (MDS)"},
                  {"*.mds.zstd", "a MosaicML dataset (MDS)"}};
  for (const auto& [sign, layout] : kLayouts) {
    for (const std::string& name : names) {
      if (!MatchesPattern(sign, name)) continue;
      // Other tools write NAME.metadata.json too, but not in metadata/.
      if (name.ends_with(".json") && LastPart(dir) != "metadata") continue;
      return absl::InvalidArgumentError(absl::StrCat(
          dir, " is ", layout,
          ", which is not read: export its rows as Parquet or JSON Lines"));
    }
  }
  return absl::OkStatus();
}

// The split in a name that push_to_hub gives:
// data/SPLIT-00000-of-00001.parquet.
std::string SplitOfShard(const std::string& name) {
  if (!MatchesDataPattern(absl::StrCat("data/*", kShardNumbers, "*.*"), name)) {
    return "";
  }
  const std::string file = LastPart(name);
  return file.substr(0, file.rfind('-', file.rfind("-of-") - 1));
}

// Groups files by the naming rules of `datasets`. Those that no rule covers
// are under the empty name, unless they are all the training data there is.
Splits SplitsByName(const std::string& dir, const Paths& files,
                    bool repository) {
  const auto group = [&](const auto& split_of) {
    Splits splits;
    for (const std::string& path : files) {
      splits[split_of(Below(dir, path))].push_back(path);
    }
    return splits;
  };
  Splits splits = group(SplitOfShard);
  if (std::ranges::any_of(splits, [&](const auto& split) {
        return !(repository ? split.first : SplitOfName(split.first)).empty();
      })) {
    return splits;
  }
  const auto of_directory = [](const std::string& name) {
    return SplitOfName(DirName(name));
  };
  splits = group(of_directory);
  if (splits.contains(kTrainSplit)) return splits;
  splits = group([&](const std::string& name) {
    const std::string split = of_directory(name);
    return split.empty() ? SplitOfName(LastPart(name)) : split;
  });
  if (!splits.contains(kTrainSplit) && splits.contains("")) {
    splits[kTrainSplit] = std::move(splits[""]);
    splits.erase("");
  }
  return splits;
}

constexpr ptrdiff_t kMostSupportFiles = 10;  // More are the corpus itself.

class DatasetFinder {
 public:
  DatasetFinder(FileSystem* fs, std::string root, const TextOptions& options,
                absl::FunctionRef<void(const std::string&)> note)
      : fs_(fs), root_(std::move(root)), options_(options), note_(note) {}

  absl::StatusOr<Paths> Find() {
    visited_.insert(ResolvedPath(root_));
    ASSIGN_OR_RETURN(Paths files, Read(root_));
    if (!options_.subset.empty() && !found_subsets_) {
      return absl::InvalidArgumentError(absl::StrCat(
          root_, " has no dataset card that defines subsets: omit --subset"));
    }
    DropLinksToOthers(files);
    NoteSkipped();
    std::map<FileKind, Paths> taken;
    for (const std::string& path : files) {
      taken[KindOfFile(path)].push_back(path);
    }
    for (const auto& [kind, paths] : taken) note_("reading " + ListSome(paths));
    return files;
  }

  // `files` are the matches of the pattern `root_`.
  absl::StatusOr<Paths> SelectMatches(Paths files) {
    const std::string shared = SharedDirectoryOf(files);
    const Splits splits =
        SplitsByName(shared.substr(0, shared.rfind('/')), files,
                     /*repository=*/false);
    ASSIGN_OR_RETURN(files, SelectSplit(root_, std::move(files), splits));
    NoteSkipped();
    return files;
  }

 private:
  enum class Layout {
    kFolder,
    kRepository,  // Has a dataset card, or was downloaded from the hub.
    kHubCache,    // datasets--OWNER--NAME, with a snapshot for each revision.
    kSaved,       // Written by Dataset.save_to_disk.
    kSavedDict,   // Written by DatasetDict.save_to_disk.
    kPrepared,    // Written by load_dataset, in its cache.
  };

  // The files of a folder, and apart from them those of datasets inside it.
  struct Tree {
    Paths all;
    std::set<std::string> selected;
    Paths prepared;  // Directories.
  };

  Layout LayoutOf(const std::string& dir) const {
    const auto has = [&](const char* name) {
      return fs_->Exists(JoinPath(dir, name));
    };
    if (has("snapshots") && (has("refs") || has("blobs"))) {
      return Layout::kHubCache;
    }
    if (has("state.json") &&
        (has("dataset_info.json") || SavedFiles(dir).is_array())) {
      return Layout::kSaved;
    }
    if (has("dataset_dict.json")) return Layout::kSavedDict;
    if (has("dataset_info.json") && !PreparedSplits(dir).empty()) {
      return Layout::kPrepared;
    }
    const auto card = ReadDatasetCard(fs_, dir);
    const std::string attributes =
        ReadFile(fs_, JoinPath(dir, ".gitattributes")).value_or("");
    return !card.ok() || card->exists || has(".cache/huggingface") ||
                   (has("../../snapshots") && has("../../blobs")) ||
                   absl::StrContains(attributes, "*.parquet filter=lfs")
               ? Layout::kRepository
               : Layout::kFolder;
  }

  absl::StatusOr<Paths> Read(const std::string& dir) {
    if (LastPart(dir) == "snapshots" &&
        LayoutOf(DirName(dir)) == Layout::kHubCache) {
      return ReadHubCache(DirName(dir));
    }
    switch (LayoutOf(dir)) {
      case Layout::kHubCache:
        return ReadHubCache(dir);
      case Layout::kSaved:
        if (!options_.split.empty()) {
          note_(dir + " is a single saved dataset, so --split has no effect");
        }
        return ReadSaved(dir);
      case Layout::kSavedDict:
        return ReadSavedDict(dir);
      case Layout::kPrepared:
        return TakeSplit(dir, PreparedSplits(dir));
      case Layout::kRepository:
        return UnlessScripted(dir, true, ReadRepository(dir));
      default:
        return UnlessScripted(dir, dir.starts_with("hf://"),
                              ReadFolder(dir, /*repository=*/false));
    }
  }

  // Text files beside a loading script are usually the lists that it reads. In
  // a plain folder, the script has the folder's name.
  absl::StatusOr<Paths> UnlessScripted(const std::string& dir, bool repository,
                                       absl::StatusOr<Paths> files) const {
    if (!files.ok() || std::ranges::any_of(*files, HasRecords, KindOfFile))
      return files;
    Paths scripts = EntriesOf(dir);
    std::erase_if(scripts, [&](const std::string& path) {
      return !path.ends_with(repository ? ".py" : "/" + LastPart(dir) + ".py");
    });
    if (std::ssize(scripts) > kMostSupportFiles) return files;
    for (const std::string& path : scripts) {
      if (!absl::StrContains(ReadFile(fs_, path).value_or(""), "BasedBuilder"))
        continue;
      return absl::InvalidArgumentError(absl::StrCat(
          Printable(path),
          " is a loading script, which is not run, and the dataset has no "
          "tables. Use a copy in Parquet or JSON Lines; if its text files are "
          "the text itself, "
          "name them with a pattern"));
    }
    return files;
  }

  void NoteSkipped() const {
    for (const auto& [reason, paths] : skipped_) {
      note_(absl::StrCat(ListSome(paths), ": skipped", reason));
    }
  }

  void Skip(const Paths& paths, const std::string& reason) {
    if (paths.empty()) return;
    Paths& all = skipped_[reason];
    all.insert(all.end(), paths.begin(), paths.end());
  }

  template <typename Predicate>
  void SkipIf(Paths& paths, const std::string& reason, const Predicate& drop) {
    std::erase_if(paths, [&](const std::string& path) {
      if (!drop(path)) return false;
      Skip({path}, reason);
      return true;
    });
  }

  Paths EntriesOf(const std::string& dir) const {
    Paths entries = fs_->List(dir).value_or(Paths());
    for (std::string& entry : entries) entry = JoinPath(dir, entry);
    return entries;
  }

  absl::StatusOr<Paths> ReadHubCache(const std::string& dir) {
    std::string commit = ReadFile(fs_, JoinPath(dir, "refs/main")).value_or("");
    absl::StripAsciiWhitespace(&commit);
    Paths snapshots = EntriesOf(JoinPath(dir, "snapshots"));
    std::erase_if(snapshots, IsCorpusMetadata);
    if (std::ranges::count(snapshots, commit, LastPart) > 0) {
      SkipIf(snapshots, ", not the revision that refs/main names",
             [&](const std::string& path) { return LastPart(path) != commit; });
    }
    if (snapshots.size() == 1) return Read(snapshots[0]);
    return absl::InvalidArgumentError(
        absl::StrCat(dir, " has ", snapshots.size(),
                     " revisions, and refs/main names none of them; name one: ",
                     ListSome(snapshots)));
  }

  nlohmann::json SavedFiles(const std::string& dir) const {
    return MemberOfFile(fs_, JoinPath(dir, "state.json"), "_data_files");
  }

  static absl::Status Damaged(const std::string& dir, const char* name) {
    return absl::InvalidArgumentError(absl::StrCat(
        JoinPath(dir, name),
        " does not list the dataset's files: save or copy it again"));
  }

  absl::StatusOr<Paths> ReadSaved(const std::string& dir) {
    const nlohmann::json list = SavedFiles(dir);
    if (!list.is_array()) return Damaged(dir, "state.json");
    Paths files;
    for (const nlohmann::json& file : list) {
      if (!file.contains("filename") || !file["filename"].is_string()) {
        return Damaged(dir, "state.json");
      }
      files.push_back(JoinPath(dir, file["filename"].get<std::string>()));
      if (fs_->Exists(files.back())) continue;
      return absl::NotFoundError(absl::StrCat(
          Printable(files.back()),
          " is missing, although state.json lists it: copy the dataset again"));
    }
    const std::set<std::string> current(files.begin(), files.end());
    for (const std::string& path : EntriesOf(dir)) {
      if (current.contains(path) || IsCorpusMetadata(path)) continue;
      Skip({path}, ", not among the current files that state.json lists");
    }
    return files;
  }

  absl::StatusOr<Paths> ReadSavedDict(const std::string& dir) {
    const nlohmann::json list =
        MemberOfFile(fs_, JoinPath(dir, "dataset_dict.json"), "splits");
    if (!list.is_array()) return Damaged(dir, "dataset_dict.json");
    Splits splits;
    for (const nlohmann::json& name : list) {
      if (!name.is_string()) return Damaged(dir, "dataset_dict.json");
      const auto split = name.get<std::string>();
      splits[split] = {JoinPath(dir, split)};
    }
    for (const std::string& path : EntriesOf(dir)) {
      if (splits.contains(LastPart(path)) || IsCorpusMetadata(path)) continue;
      Skip({path}, ", not among the splits that dataset_dict.json lists");
    }
    ASSIGN_OR_RETURN(const Paths chosen, TakeSplit(dir, splits));
    Paths files;
    for (const std::string& split : chosen) {
      ASSIGN_OR_RETURN(const Paths more, ReadSaved(split));
      files.insert(files.end(), more.begin(), more.end());
    }
    return files;
  }

  // The files are NAME-SPLIT.arrow, or numbered shards of that.
  Splits PreparedSplits(const std::string& dir) const {
    const nlohmann::json names =
        MemberOfFile(fs_, JoinPath(dir, "dataset_info.json"), "splits");
    Splits splits;
    if (!names.is_object()) return splits;
    for (const std::string& path : EntriesOf(dir)) {
      for (const auto& split : names.items()) {
        const std::string stem = "*-" + split.key();
        if (MatchesPattern(stem + ".arrow", LastPart(path)) ||
            MatchesPattern(stem + kShardNumbers + ".arrow", LastPart(path))) {
          splits[split.key()].push_back(path);
        }
      }
    }
    return splits;
  }

  // Files under the empty name belong to no split.
  absl::StatusOr<Paths> TakeSplit(const std::string& dir, Splits splits) {
    if (options_.split == kAllSplits && !splits.contains(kAllSplits)) {
      std::set<std::string> all;
      for (const auto& [name, files] : splits)
        all.insert(files.begin(), files.end());
      return Paths(all.begin(), all.end());
    }
    const Paths others = std::move(splits[""]);
    splits.erase("");
    Paths names;
    for (const auto& [name, files] : splits) names.push_back(Printable(name));
    const std::string wanted =
        options_.split.empty() ? kTrainSplit : options_.split;
    auto chosen = splits.find(wanted);
    if (const std::string usual = SplitOfKeyword(wanted);
        chosen == splits.end() && !usual.empty()) {
      chosen = std::ranges::find_if(splits, [&](const auto& split) {
        return SplitOfKeyword(split.first) == usual;
      });
    }
    if (chosen == splits.end() && splits.size() == 1 &&
        options_.split.empty()) {
      // One of several datasets may well be a benchmark.
      if (nested_ > 0) {
        Skip({dir}, ", has no training split");
        return Paths();
      }
      chosen = splits.begin();
      note_(absl::StrCat(dir, " has no training split; taking its only split, ",
                         names[0]));
    }
    if (chosen == splits.end()) {
      return absl::InvalidArgumentError(absl::StrCat(
          dir, " has no split \"", Printable(wanted),
          "\"; --split chooses among: ", absl::StrJoin(names, ", ")));
    }
    const std::string reason = absl::StrCat(
        ", not in the split ", Printable(chosen->first),
        " (--split chooses among: ", absl::StrJoin(names, ", "), ")");
    Skip(others, reason);
    for (const auto& [name, files] : splits) {
      if (name != chosen->first) Skip(files, reason);
    }
    return chosen->second;
  }

  // Adds the files below `dir`. With `nested`, a dataset among them is read by
  // its own rules.
  absl::Status Walk(const std::string& dir, bool nested, Tree& tree) {
    ASSIGN_OR_RETURN(const Paths names, fs_->List(dir));
    RETURN_IF_ERROR(RefuseOtherLayouts(dir, names));
    if (names.empty()) Skip({dir}, ", contains no text");
    for (const std::string& name : names) {
      const std::string path = JoinPath(dir, name);
      // Records may have the name of our manifest.
      if (name == kManifestName ? ReadManifest(fs_, path).ok()
                                : IsCorpusMetadata(name)) {
        Skip({path}, kNameIt);
      } else if (!fs_->List(path).ok()) {
        tree.all.push_back(path);
      } else if (!visited_.insert(ResolvedPath(path)).second) {
        Skip({path}, ", another path to the same files");
      } else {
        RETURN_IF_ERROR(nested ? WalkOrRead(path, tree)
                               : Walk(path, /*nested=*/false, tree));
      }
    }
    return absl::OkStatus();
  }

  absl::Status WalkOrRead(const std::string& dir, Tree& tree) {
    const Layout layout = LayoutOf(dir);
    if (layout == Layout::kFolder) return Walk(dir, /*nested=*/true, tree);
    ++nested_;
    const absl::StatusOr<Paths> files =
        layout == Layout::kSaved ? ReadSaved(dir) : Read(dir);
    --nested_;
    RETURN_IF_ERROR(files.status());
    tree.all.insert(tree.all.end(), files->begin(), files->end());
    // The name of its directory may still make it one split of several.
    const bool named_split = !SplitOfKeyword(LastPart(dir)).empty();
    if (layout != Layout::kSaved && !named_split) {
      tree.selected.insert(files->begin(), files->end());
    }
    if (layout == Layout::kPrepared) tree.prepared.push_back(dir);
    return absl::OkStatus();
  }

  absl::StatusOr<Paths> ReadRepository(const std::string& dir) {
    ASSIGN_OR_RETURN(const DatasetCard card, ReadDatasetCard(fs_, dir));
    if (card.subsets.empty()) return ReadFolder(dir, /*repository=*/true);
    found_subsets_ = true;
    Tree tree;
    RETURN_IF_ERROR(Walk(dir, /*nested=*/false, tree));
    std::ranges::sort(tree.all);
    const auto subset =
        std::ranges::find_if(card.subsets, [&](const DatasetSubset& one) {
          return options_.subset.empty() ? one.is_default
                                         : one.name == options_.subset;
        });
    const Splits splits = subset == card.subsets.end()
                              ? Splits()
                              : SplitsOfSubset(dir, *subset, tree.all);
    std::set<std::string> listed;
    for (const auto& [name, files] : splits) {
      listed.insert(files.begin(), files.end());
    }
    if (listed.empty()) return NoSubset(dir, card, tree.all);
    if (!subset->other_keys.empty()) {
      note_(absl::StrCat(dir, ": these options of the dataset card are not ",
                         "applied: ", ListSome(subset->other_keys)));
    }
    SkipIf(tree.all,
           absl::StrCat(", not in the subset ", Printable(subset->name),
                        card.subsets.size() > 1 ? " (--subset chooses)" : ""),
           [&](const std::string& path) { return !listed.contains(path); });
    ASSIGN_OR_RETURN(const Paths all, TakeSplit(dir, splits));
    Paths files = all;
    KeepCommonestKind(files);
    RETURN_IF_ERROR(RefuseSecondFormat(dir, all, files, /*repository=*/true));
    return files;
  }

  static Splits SplitsOfSubset(const std::string& dir,
                               const DatasetSubset& subset,
                               const Paths& files) {
    if (subset.splits.empty()) {
      const std::string base = WithoutSlash(JoinPath(dir, subset.data_dir));
      Paths inside = files;
      std::erase_if(inside, [&](const std::string& path) {
        return !Below(dir, path).starts_with(subset.data_dir) ||
               KindOfFile(path) == FileKind::kUnknown;
      });
      return SplitsByName(base, inside, /*repository=*/true);
    }
    Splits splits;
    for (const auto& [split, patterns] : subset.splits) {
      Paths& matches = splits[split];
      std::set<std::string> seen;
      for (const std::string& pattern : patterns) {
        for (const std::string& path : files) {
          if (MatchesDataPattern(subset.data_dir + pattern, Below(dir, path)) &&
              seen.insert(path).second) {
            matches.push_back(path);
          }
        }
      }
    }
    return splits;
  }

  absl::Status NoSubset(const std::string& dir, const DatasetCard& card,
                        const Paths& files) const {
    Paths present;
    for (const DatasetSubset& subset : card.subsets) {
      if (std::ranges::any_of(
              SplitsOfSubset(dir, subset, files),
              [](const auto& split) { return !split.second.empty(); })) {
        present.push_back(subset.name);
      }
    }
    return absl::InvalidArgumentError(absl::StrCat(
        dir, " has no files of ",
        options_.subset.empty() ? "a default subset"
                                : "the subset " + Printable(options_.subset),
        " in its dataset card; ",
        present.empty() ? "name the data files or their directory"
                        : "--subset chooses among: " + ListSome(present)));
  }

  // `datasets` reads the one format that most files have.
  void KeepCommonestKind(Paths& files) {
    std::map<FileKind, size_t> counts;
    for (const std::string& path : files) {
      if (!IsSupportFile(path)) ++counts[KindOfFile(path)];
    }
    counts.erase(FileKind::kUnknown);
    if (counts.empty()) return;
    const FileKind kind =
        std::ranges::max_element(counts, {}, [](const auto& count) {
          return std::pair(count.second, count.first);
        })->first;
    SkipIf(files, absl::StrCat(", not in the dataset's format", kNameIt),
           [&](const std::string& path) { return KindOfFile(path) != kind; });
  }

  absl::StatusOr<Paths> ReadFolder(const std::string& dir, bool repository) {
    Tree tree;
    RETURN_IF_ERROR(Walk(dir, /*nested=*/true, tree));
    if (tree.prepared.size() > 1) {
      return absl::InvalidArgumentError(absl::StrCat(
          dir, " is a cache of `datasets` with several datasets or versions; ",
          "name one: ", ListSome(tree.prepared)));
    }
    Paths loose = tree.all;
    std::erase_if(
        loose, [&](const auto& path) { return tree.selected.contains(path); });
    if (!tree.prepared.empty()) {
      Skip(std::exchange(loose, {}), ", not a dataset of this cache");
    }
    ASSIGN_OR_RETURN(loose, SelectLoose(dir, std::move(loose), repository));
    tree.selected.insert(loose.begin(), loose.end());
    std::erase_if(tree.all, [&](const auto& path) {
      return !tree.selected.contains(path);
    });
    if (repository) std::ranges::sort(tree.all);
    return tree.all;
  }

  // Takes the wanted split if the user or the names choose one, and otherwise
  // all files. `splits` is what the rules of `datasets` make of them.
  absl::StatusOr<Paths> SelectSplit(const std::string& place, Paths files,
                                    const Splits& splits) {
    if (!options_.split.empty()) return TakeSplit(place, splits);
    const SplitLayout layout = JudgeSplitLayout(files);
    if (layout.is_divided) return TakeSplit(place, splits);
    if (layout.doubtful.empty()) return files;
    RETURN_IF_ERROR(RefuseSecretFiles(fs_, files));
    return absl::InvalidArgumentError(absl::StrCat(
        place, " may mix splits: the names do not say whether to train on ",
        ListSome(layout.doubtful),
        ". Pass --split train to leave that out, or --split all to read every "
        "file"));
  }

  // A folder of tables is read in one format, and one of records has no place
  // for files of an unknown kind. A copy in another format is not data, and nor
  // are a repository's archives and files of an unknown kind.
  absl::Status RefuseSecondFormat(const std::string& dir, const Paths& all,
                                  const Paths& kept, bool repository) const {
    // Copies may lie in directories such as parquet/ and jsonl/.
    const auto stem = [](const std::string& path) {
      Paths parts = absl::StrSplit(DirName(path), '/');
      std::erase_if(parts, [](const std::string& part) {
        return KindOfFile("a." + part) != FileKind::kUnknown;
      });
      const std::string name = PlainNameOf(path);
      parts.push_back(name.substr(0, name.rfind('.')));
      return absl::StrJoin(parts, "/");
    };
    std::set<std::string> stems;
    for (const std::string& path : kept) stems.insert(stem(path));
    const bool mostly_records =
        2 * std::ranges::count_if(kept, HasRecords, KindOfFile) >=
        std::ssize(kept);
    Paths strays;
    for (const std::string& path : all) {
      if (repository &&
          (KindOfFile(path) < FileKind::kText || DescribesDataset(path)))
        continue;
      const bool is_unknown = KindOfFile(path) == FileKind::kUnknown &&
                              absl::StrContains(PlainNameOf(path), '.');
      if ((!stems.contains(stem(path)) && !IsSupportFile(path)) ||
          (mostly_records && is_unknown && kept.size() == all.size()))
        strays.push_back(path);
    }
    if (strays.empty()) return absl::OkStatus();
    RETURN_IF_ERROR(RefuseSecretFiles(fs_, all));
    return absl::InvalidArgumentError(absl::StrCat(
        dir, " mixes formats: it is not clear whether to read ",
        ListSome(strays), ". Name the files to read with a pattern or a list"));
  }

  // Selects among the files that belong to no dataset inside `dir`.
  absl::StatusOr<Paths> SelectLoose(const std::string& dir, Paths files,
                                    bool repository) {
    const auto has = [&](FileKind least) {
      return std::ranges::any_of(files, [&](const std::string& path) {
        return KindOfFile(path) >= least;
      });
    };
    const bool records = has(FileKind::kCsv);
    const bool one_format = repository || has(FileKind::kArrow);
    if ((records || one_format) &&
        std::ranges::count_if(files, IsSupportFile) <= kMostSupportFiles) {
      SkipIf(files, kNameIt, [](const std::string& path) {
        return DescribesDataset(path) ||
               (IsSupportFile(path) && !HasRecords(KindOfFile(path)));
      });
    }
    if (files.empty()) return files;
    const Splits splits = SplitsByName(dir, files, repository);
    const auto is_shard = [&](const std::string& path) {
      return !SplitOfShard(Below(dir, path)).empty();
    };
    const auto is_training = [&](const std::string& path) {
      return SplitOfName(Below(dir, path)) == kTrainSplit;
    };
    // These are the layouts that the hub reads without a card's help.
    const bool is_hub_layout = repository || dir.starts_with("hf://")
                                   ? splits.size() == 1 ||
                                         std::ranges::any_of(files, is_shard) ||
                                         std::ranges::any_of(files, is_training)
                                   : std::ranges::all_of(files, is_shard);
    if (is_hub_layout) {
      ASSIGN_OR_RETURN(files, TakeSplit(dir, splits));
    } else {
      ASSIGN_OR_RETURN(files, SelectSplit(dir, std::move(files), splits));
    }
    if (const auto warning = HeldOutWarning(files);
        !warning.empty() && options_.split.empty()) {
      note_(warning + "; --split train leaves such files out");
    }
    const Paths all = files;
    if (one_format) KeepCommonestKind(files);
    RETURN_IF_ERROR(RefuseSecondFormat(dir, all, files, repository));
    return files;
  }

  // Two links may share a target, as equal files in the hub's cache do.
  void DropLinksToOthers(Paths& files) {
    const auto is_link = [&](const std::string& path) {
      return fs_->FollowLinks(path).value_or(path) != path;
    };
    if (std::ranges::none_of(files, is_link)) return;
    std::set<std::string> targets;
    for (const std::string& path : files) {
      if (!is_link(path)) targets.insert(ResolvedPath(path));
    }
    SkipIf(files, ", another path to the same files", [&](const auto& path) {
      return is_link(path) && targets.contains(ResolvedPath(path));
    });
  }

  FileSystem* const fs_;
  const std::string root_;
  const TextOptions& options_;
  const absl::FunctionRef<void(const std::string&)> note_;
  std::set<std::string> visited_;         // Directories.
  std::map<std::string, Paths> skipped_;  // Keyed by reason.
  int nested_ = 0;  // How many folders of datasets enclose the current one.
  bool found_subsets_ = false;
};

}  // namespace

absl::StatusOr<std::vector<std::string>> FindDatasetFiles(
    FileSystem* fs, const std::string& dir, const TextOptions& options,
    absl::FunctionRef<void(const std::string&)> note) {
  return DatasetFinder(fs, WithoutSlash(dir), options, note).Find();
}

absl::StatusOr<std::vector<std::string>> SelectMatchedFiles(
    FileSystem* fs, const std::string& pattern, std::vector<std::string> files,
    const TextOptions& options,
    absl::FunctionRef<void(const std::string&)> note) {
  return DatasetFinder(fs, pattern, options, note)
      .SelectMatches(std::move(files));
}

std::string ListSome(const std::vector<std::string>& paths) {
  const size_t shown = paths.size() <= 6 ? paths.size() : 5;
  return absl::StrCat(
      Printable(absl::StrJoin(absl::MakeConstSpan(paths).first(shown), ", ")),
      shown < paths.size()
          ? absl::StrCat(" and ", paths.size() - shown, " more")
          : "");
}

std::string ResolvedPath(const std::string& path) {
  std::error_code error;
  const std::filesystem::path resolved =
      std::filesystem::canonical(path, error);
  return error ? path : resolved.string();
}

}  // namespace diloco
