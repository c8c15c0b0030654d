#include "common/model/tokenizer_files.h"

#include "common/model/hf_directory.h"
#include "common/model/tokenizer_ids.h"

namespace diloco {

std::vector<std::string> CompleteTokenizerFiles(FileSystem* fs,
                                                std::vector<std::string> files,
                                                const std::string& model_dir) {
  const auto find = [&](const std::string& name) {
    for (const std::string& path : files) {
      if (HfTokenizerName(path) == name) return path;
    }
    return std::string();
  };
  const auto add = [&](const std::string& path) {
    if (fs->Exists(path) && find(HfTokenizerName(path)).empty()) {
      files.push_back(path);
    }
  };
  // A directory contributes only if its configuration is the one in use.
  // Otherwise its files would override that configuration's template or tokens.
  const auto agrees = [&](const std::string& dir) {
    const std::string name = "tokenizer_config.json";
    const std::string used = find(name);
    return used.empty() ||
           ReadFile(fs, used) == ReadFile(fs, JoinPath(dir, name));
  };
  const std::string json = find("tokenizer.json");
  if (!json.empty() && agrees(DirName(json))) {
    for (const char* name : kTokenizerCompanions) {
      add(JoinPath(DirName(json), name));
    }
  }
  if (model_dir.empty() || !IsTokenizerOf(fs, model_dir, files)) return files;
  if (agrees(model_dir)) {
    for (const std::string& path : HfTokenizerFiles(fs, model_dir)) add(path);
  }
  add(JoinPath(model_dir, kHfGenerationConfig));
  return files;
}

}  // namespace diloco
