// The run's tokenizer: that of its data, and that of the model it starts from.
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/data/dataset_manifest.h"
#include "common/model/tokenizer_ids.h"
#include "coordinator/config/config.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"

namespace diloco {
namespace {

constexpr char kTokenizerA[] =
    R"({"model": {"type": "BPE", "vocab": {"a": 0, "b": 1}, "merges": []}})";
constexpr char kTokenizerB[] =
    R"({"model": {"type": "BPE", "vocab": {"b": 0, "a": 1}, "merges": []}})";

// A model with tokenizer A in base, and a run file that may say more of it.
struct Files {
  Files() {
    Put("base/config.json",
        R"({"model_type": "llama", "num_hidden_layers": 2,
      "hidden_size": 64, "num_attention_heads": 4, "intermediate_size": 128,
      "vocab_size": 300, "max_position_embeddings": 64,
      "eos_token_id": [2, 5]})");
    Put("base/generation_config.json", R"({"temperature": 0.6})");
    Put("base/tokenizer.json", kTokenizerA);
  }
  void Put(const std::string& path, const std::string& text) {
    REQUIRE(fs.CreateDirs(DirName(path)).ok());
    REQUIRE(WriteFileAtomic(&fs, path, text).ok());
  }
  absl::StatusOr<LoadedRun> Load(const std::string& data) {
    return ParseRunConfig(&fs, "run.yaml",
                          absl::StrCat(R"(run: {name: kjv}
model: {from: base}
data: {seq_len: 64, )",
                                       data, R"(}
train: {tokens: 100M, batch_tokens: 512}
)"));
  }
  FaultFileSystem fs;
};

TEST_CASE("data of another tokenizer than the run's are refused") {
  Files files;
  const auto load = [&](const std::string& tokenizer_digest) {
    DatasetManifest manifest;
    manifest.tokenizer = "tokenizer.json";
    manifest.tokenizer_digest = tokenizer_digest;
    files.Put("tj/dataset.json", ManifestToJson(manifest));
    return files.Load("manifest: tj/dataset.json");
  };
  for (const std::string& other :
       {ReadTokenizerIds("b.json", kTokenizerB)->digest.ToHex(),
        BlockDigest(kTokenizerB).ToHex()}) {
    const absl::Status refused = load(other).status();
    REQUIRE_FALSE(refused.ok());
    CHECK_THAT(
        std::string(refused.message()),
        Catch::Contains("run.yaml:3:21: data.manifest: tj/dataset.json") &&
            Catch::Contains("tj/tokenizer.json") &&
            Catch::Contains("base/tokenizer.json: tokenize the text"));
  }
  // Its own, named by its ids or by its file; and of none that is known.
  const Digest own = ReadTokenizerIds("a.json", kTokenizerA)->digest;
  for (const std::string& good :
       {own.ToHex(), BlockDigest(kTokenizerA).ToHex(), std::string()}) {
    const auto loaded = load(good);
    INFO(loaded.status().ToString());
    REQUIRE(loaded.ok());
    const RunConfig& config = loaded->config;
    const RunSettings settings =
        MakeRunSettings(config, *BuildLayout(ModelTensors(config.model), 1));
    CHECK(settings.tokenizers ==
          std::vector<Digest>{own, BlockDigest(kTokenizerA)});
  }
  // One that cannot be read may be the same.
  files.Put("base/tokenizer.model", "ranks");
  CHECK(load(BlockDigest(kTokenizerB).ToHex()).ok());
}

TEST_CASE("a copy of the starting model's tokenizer is its own") {
  Files files;
  files.Put("base2/tokenizer.json", kTokenizerA);
  files.Put("base2/chat_template.jinja", "edited");
  files.Put("other/tokenizer.json", kTokenizerB);
  for (const char* own : {"base", "./base", "base2", "base2/tokenizer.json"}) {
    CAPTURE(own);
    const auto loaded = files.Load(absl::StrCat("tokenizer: ", own));
    REQUIRE(loaded.ok());
    CHECK(loaded->config.model.eos_ids == std::vector<int32_t>{2, 5});
    CHECK(loaded->config.data.tokenizer_files.back().path ==
          "base/generation_config.json");
  }
  const auto other = files.Load("tokenizer: other");
  REQUIRE(other.ok());
  CHECK(other->config.model.eos_ids.empty());
  CHECK(other->config.data.tokenizer_files.size() == 1);
}

}  // namespace
}  // namespace diloco
