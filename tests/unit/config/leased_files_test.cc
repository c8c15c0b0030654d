// data.assignment leased: which files a run leases.
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "coordinator/config/config.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"

namespace diloco {
namespace {

std::string TrainingFile(const char* name, char digit, int tokens, int max_id) {
  return absl::StrCat(
      R"({"file": ")", name, R"(", "split": "train", "file_bytes": )",
      2 * tokens, R"(, "digest": ")", std::string(64, digit),
      R"(", "tokens": )", tokens,
      R"(, "documents": 1, "text_bytes": 9, "max_id": )", max_id, "}");
}

absl::StatusOr<LoadedRun> Leasing(const std::string& files,
                                  const std::string& mixture = "none") {
  FaultFileSystem fs;
  const std::string manifest = absl::StrCat(
      R"({"format": 1, "dtype": "uint16", "vocab": 512, "tokenizer": "",)",
      R"("tokenizer_digest": "", "eos_id": -1, "shards": [)", files,
      files.empty() ? "" : ", ",
      R"({"file": "val.bin", "split": "valid", "file_bytes": 400,)",
      R"("digest": "", "tokens": 200, "documents": 1, "text_bytes": 700,)",
      R"("max_id": 257}]})");
  REQUIRE(WriteFileAtomic(&fs, "dataset.json", manifest).ok());
  return ParseRunConfig(&fs, "run.yaml",
                        absl::StrCat(R"(run: {name: kjv}
model: {layers: 2, hidden: 64, heads: 4, ffn: 172, vocab: 512}
train: {tokens: 100M, batch_tokens: 512}
data:
  seq_len: 64
  assignment: leased
  manifest: dataset.json
  mixture: )",
                                     mixture, "\n"));
}

const std::string& ThreeFiles() {
  static const auto* const kFiles =
      new std::string(absl::StrCat(TrainingFile("web-0.bin", '1', 129, 7), ", ",
                                   TrainingFile("code.bin", '2', 129, 7), ", ",
                                   TrainingFile("web-1.bin", '3', 129, 7)));
  return *kFiles;
}

TEST_CASE("a mixture says which files have which share") {
  const auto loaded = Leasing(ThreeFiles(), "{\"web-*\": 3, \"*\": 1}");
  CAPTURE(loaded.status().ToString());
  REQUIRE(loaded.ok());
  const Policy policy = MakePolicy(loaded->config);
  REQUIRE(policy.mixture != nullptr);
  REQUIRE(policy.mixture->size() == 2);
  CHECK((*policy.mixture)[0].weight == 0.75);
  CHECK((*policy.mixture)[0].files == std::vector<uint32_t>{0, 2});
  CHECK((*policy.mixture)[1].files == std::vector<uint32_t>{1});
  const std::string text = R"({"web-*": 3.0, "*": 1.0})";
  CHECK(absl::StrContains(SettingsText(loaded->config),
                          absl::StrCat("data.mixture = ", text, "\n")));
  // In mid-run, as dilococtl set writes it.
  const auto changed =
      ChangeSettings(loaded->config, {{"data.mixture", "{code*: 1, web*: 1}"}});
  CAPTURE(changed.status().ToString());
  REQUIRE(changed.ok());
  CHECK((*MakePolicy(*changed).mixture)[0].files == std::vector<uint32_t>{1});
  const auto none = ChangeSettings(*changed, {{"data.mixture", "none"}});
  REQUIRE(none.ok());
  CHECK(MakePolicy(*none).mixture == nullptr);
}

TEST_CASE("masked packing needs the id that ends a document") {
  const auto text = [](const char* data) {
    return absl::StrCat(R"(run: {name: kjv}
model: {layers: 2, hidden: 64, heads: 4, ffn: 172, vocab: 512}
train: {tokens: 100M, batch_tokens: 512}
data: {seq_len: 64, )",
                        data, "}\n");
  };
  const auto parse = [&](const char* data) {
    FaultFileSystem fs;
    for (const int eos : {-1, 7}) {
      REQUIRE(WriteFileAtomic(
                  &fs, absl::StrCat("eos", eos, ".json"),
                  absl::StrCat(R"({"format": 1, "dtype": "uint16", "vocab": 512,
                  "tokenizer": "", "tokenizer_digest": "", "eos_id": )",
                               eos, R"(, "shards": []})"))
                  .ok());
    }
    return ParseRunConfig(&fs, "run.yaml", text(data));
  };
  const auto end = [&](const char* data) {
    const auto loaded = parse(data);
    CAPTURE(data, loaded.status().ToString());
    REQUIRE(loaded.ok());
    const Layout layout = *BuildLayout(ModelTensors(loaded->config.model), 1);
    return MakeRunSettings(loaded->config, layout).document_end;
  };
  CHECK(end("manifest: eos7.json") == -1);
  CHECK(end("packing: masked, manifest: eos7.json") == 7);
  CHECK(end("packing: masked, manifest: eos7.json, eos_id: 9") == 9);
  CHECK(end("packing: masked, eos_id: 0") == 0);
  const std::pair<const char*, const char*> cases[] = {
      {"packing: masked", "data.packing: masked needs the id"},
      {"packing: masked, manifest: eos-1.json", "eos-1.json states none"},
      {"packing: masked, eos_id: 512", "data.eos_id: 512 is not below"},
  };
  for (const auto& [data, words] : cases) {
    const auto refused = parse(data);
    CAPTURE(data, refused.status().ToString());
    REQUIRE_FALSE(refused.ok());
    CHECK(absl::StrContains(refused.status().message(), words));
  }
}

TEST_CASE("a mixture that does not fit the files is refused") {
  const std::pair<const char*, const char*> cases[] = {
      {"{\"web-*\": 1}", "no pattern matches the training file code.bin"},
      {"{\"*\": 1, \"code*\": 1}", "\"code*\" matches no training file"},
      {"{\"*\": -1}", "a share is a number above 0"},
      {"{\"*\": 0}", "every share is 0"},
      {"{\"*\": much}", "a share is a number above 0"},
      {"{}", "the map is empty"},
      {"0.5", "it is not a map"},
  };
  for (const auto& [mixture, words] : cases) {
    const auto refused = Leasing(ThreeFiles(), mixture);
    CAPTURE(mixture, refused.status().ToString());
    REQUIRE_FALSE(refused.ok());
    CHECK(absl::StrContains(refused.status().message(), "data.mixture: "));
    CHECK(absl::StrContains(refused.status().message(), words));
  }
}

TEST_CASE("training files of the manifest are leased by windows") {
  const auto loaded =
      Leasing(absl::StrCat(TrainingFile("a.bin", '1', 129, 7), ", ",
                           TrainingFile("b.bin", '2', 128, 9)));
  CAPTURE(loaded.status().ToString());
  REQUIRE(loaded.ok());
  const Policy policy = MakePolicy(loaded->config);
  REQUIRE(policy.files != nullptr);
  REQUIRE(policy.files->size() == 2);
  CHECK((*policy.files)[0].windows == 2);
  CHECK((*policy.files)[1].windows == 1);
  CHECK((*policy.files)[1].digest.ToHex() == std::string(64, '2'));
  CHECK(policy.seq_len == 64);
  CHECK(absl::StrContains(SettingsText(loaded->config),
                          "data.assignment = leased\n"));
}

TEST_CASE("training files that cannot be leased are refused") {
  struct Case {
    std::string files;
    const char* words;
  };
  const Case cases[] = {
      {"", "none of its 0 training files has a sequence of 65 tokens"},
      {TrainingFile("a.bin", '1', 64, 7), "none of its 1 training files"},
      {TrainingFile("a.bin", 'g', 129, 7), "the digest of a.bin"},
      {TrainingFile("a.bin", '1', 129, 512), "a.bin has token id 512"},
      {absl::StrCat(TrainingFile("a.bin", '1', 129, 7), ", ",
                    TrainingFile("b.bin", '1', 129, 7)),
       "b.bin has the same content as another training file"},
  };
  for (const Case& bad : cases) {
    const auto refused = Leasing(bad.files);
    CAPTURE(bad.files, refused.status().ToString());
    REQUIRE_FALSE(refused.ok());
    CHECK(absl::StrContains(refused.status().message(),
                            "data.manifest: dataset.json"));
    CHECK(absl::StrContains(refused.status().message(), bad.words));
  }
}

}  // namespace
}  // namespace diloco
