#include "common/text/dataset_card.h"

#include <yaml-cpp/yaml.h>

#include <filesystem>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "common/base/utf8.h"
#include "common/data/split_names.h"
#include "common/io/pattern.h"

namespace diloco {
namespace {

std::string NormalPattern(const std::string& pattern) {
  return std::filesystem::path(pattern).lexically_normal().string();
}

// One pattern or a list of them.
void AddPatterns(const YAML::Node& node, std::vector<std::string>& patterns) {
  if (!node.IsSequence()) {
    patterns.push_back(NormalPattern(node.as<std::string>()));
    return;
  }
  for (const YAML::Node& item : node) {
    patterns.push_back(NormalPattern(item.as<std::string>()));
  }
}

void AddDataFiles(const YAML::Node& files, DatasetSubset& subset) {
  if (files.IsMap()) {
    for (const auto& split : files) {
      AddPatterns(split.second, subset.splits[split.first.as<std::string>()]);
    }
  } else if (files.IsSequence() && files.size() > 0 && files[0].IsMap()) {
    for (const YAML::Node& item : files) {
      AddPatterns(item["path"], subset.splits[item["split"].as<std::string>()]);
    }
  } else {
    AddPatterns(files, subset.splits[kTrainSplit]);
  }
}

DatasetSubset SubsetOf(const YAML::Node& config) {
  DatasetSubset subset;
  subset.name = config["config_name"].as<std::string>();
  for (const auto& entry : config) {
    const auto key = entry.first.as<std::string>();
    if (key == "data_files") {
      AddDataFiles(entry.second, subset);
    } else if (key == "data_dir") {
      subset.data_dir = NormalPattern(entry.second.as<std::string>() + "/");
      if (subset.data_dir == ".") subset.data_dir.clear();
    } else if (key == "default") {
      subset.is_default = entry.second.as<bool>();
    } else if (key != "config_name" && key != "description") {
      subset.other_keys.push_back(key);
    }
  }
  subset.is_default = subset.is_default || subset.name == "default";
  return subset;
}

}  // namespace

absl::StatusOr<DatasetCard> ReadDatasetCard(FileSystem* fs,
                                            const std::string& dir) {
  const std::string path = JoinPath(dir, "README.md");
  const std::string file = ReadFile(fs, path, 64 << 20).value_or("");
  const absl::string_view text = absl::StripLeadingAsciiWhitespace(
      absl::StripPrefix(file, "\xEF\xBB\xBF"));
  const size_t end = text.find("\n---");
  DatasetCard card;
  card.exists = absl::StartsWith(text, "---") && end != absl::string_view::npos;
  const std::string header(text.substr(0, end));
  if (!card.exists || !absl::StrContains(header, "\nconfigs:")) return card;
  try {
    const YAML::Node root = YAML::Load(header);
    for (const YAML::Node& config : root["configs"]) {
      // Old cards list only names here.
      if (config.IsMap()) card.subsets.push_back(SubsetOf(config));
    }
  } catch (const YAML::Exception& error) {
    return absl::InvalidArgumentError(absl::StrCat(
        path, ": the `configs` of its header cannot be read (",
        Printable(error.what()), "); name the data files themselves"));
  }
  if (card.subsets.size() == 1) card.subsets[0].is_default = true;
  return card;
}

bool MatchesDataPattern(const std::string& pattern, const std::string& name) {
  const std::vector<std::string> parts = absl::StrSplit(name, '/');
  // Whether the pattern so far matches the first i parts.
  std::vector<bool> matched(parts.size() + 1);
  matched[0] = true;
  for (const absl::string_view piece : absl::StrSplit(pattern, '/')) {
    std::vector<bool> next(parts.size() + 1);
    next[0] = piece == "**" && matched[0];
    for (size_t i = 1; i <= parts.size(); ++i) {
      next[i] = piece == "**"
                    ? matched[i] || next[i - 1]
                    : matched[i - 1] &&
                          MatchesPattern(std::string(piece), parts[i - 1]);
    }
    matched = std::move(next);
  }
  return matched.back();
}

}  // namespace diloco
