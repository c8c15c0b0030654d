// How an export's tensors are cut from those of its run.
#include "common/model/checkpoint_layout.h"

#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/model/hf_weights.h"
#include "common/model/safetensors.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"

namespace diloco {
namespace {

constexpr float kStackValues[] = {0, 1, 2, 3, 4, 5, 6, 7};
constexpr float kBiasValues[] = {7.001F, 7.002F};

std::vector<SafetensorsTensor> StackAndBias() {
  return {{.name = "stack", .shape = {2, 2, 2}, .values = kStackValues},
          {.name = "bias", .shape = {2}, .values = kBiasValues}};
}

std::string LayoutRecordOf(const std::string& entries) {
  return absl::StrCat(R"({"format": 1, "tensors": {)", entries, "}}");
}

// Exports `run` in bf16, and opens the result.
SafetensorsReader ExportWithRecord(FileSystem* fs, const std::string& record,
                                   const std::vector<SafetensorsTensor>& run) {
  const auto planned = PlanExportTensors(record, run, WeightType::kBf16);
  CAPTURE(planned.status().ToString());
  REQUIRE(planned.ok());
  REQUIRE(fs->CreateDirs("out").ok());
  REQUIRE(WriteExportTensors(fs, "out/weights", *planned, WeightType::kBf16,
                             nullptr)
              .ok());
  auto file = SafetensorsReader::Open(fs, "out/weights");
  REQUIRE(file.ok());
  return *std::move(file);
}

std::vector<float> ExportedValues(const SafetensorsReader& file,
                                  const char* name) {
  const SafetensorsEntry* entry = file.Find(name);
  REQUIRE(entry != nullptr);
  std::vector<float> values(entry->elements);
  REQUIRE(file.ReadFloats(*entry, absl::MakeSpan(values)).ok());
  return values;
}

TEST_CASE("a layout record cuts, transposes, joins and renames tensors") {
  FaultFileSystem fs;
  const std::string record = LayoutRecordOf(R"(
      "second": {"shape": [2, 2], "parts": [
        {"from": "stack", "sizes": [4], "read": [4, 1], "write": [0, 1]}]},
      "joined": {"shape": [2, 4], "parts": [
        {"from": "stack", "sizes": [2, 2], "read": [0, 1, 2],
         "write": [0, 4, 1]},
        {"from": "stack", "sizes": [2], "read": [6, 1], "write": [2, 4]}]},
      "router": {"from": "bias", "fp32": ["bf16"]})");
  const auto file = ExportWithRecord(&fs, record, StackAndBias());
  CHECK(file.tensors().size() == 3);
  CHECK(ExportedValues(file, "second") == std::vector<float>{4, 5, 6, 7});
  CHECK(ExportedValues(file, "joined") ==
        std::vector<float>{0, 2, 6, 0, 1, 3, 7, 0});
  CHECK(ExportedValues(file, "router") == std::vector<float>{7.001F, 7.002F});
  CHECK(file.Find("second")->dtype == "BF16");
}

TEST_CASE("a tensor is zero where no part writes, whatever came before") {
  FaultFileSystem fs;
  const std::string record = LayoutRecordOf(R"(
      "a": {"shape": [4], "parts": [
        {"from": "stack", "sizes": [4], "read": [1, 2], "write": [0, 1]}]},
      "b": {"shape": [4], "parts": [
        {"from": "stack", "sizes": [2], "read": [2, 2], "write": [0, 2]}]})");
  const auto file = ExportWithRecord(&fs, record, StackAndBias());
  CHECK(ExportedValues(file, "a") == std::vector<float>{1, 3, 5, 7});
  CHECK(ExportedValues(file, "b") == std::vector<float>{2, 0, 4, 0});
}

TEST_CASE("a layout record that does not fit the run is an error") {
  const auto part = [](const char* walk) {
    return absl::StrCat(
        R"("a": {"shape": [4], "parts": [{"from": "stack", "sizes": [4], )",
        walk, "}]}");
  };
  const std::vector<std::string> records = {
      R"("a": {"from": "absent"})",
      R"("bias": {"from": "stack"})",
      R"("a": {"shape": [3], "values": [1]})",
      R"("a": {"shape": "wide"})",
      part(R"("read": [5, 1], "write": [0, 1])"),
      part(R"("read": [0, 1], "write": [0, 2])"),
      part(R"("read": [3, -1], "write": [0, 1])"),
      part(R"("read": [0], "write": [0, 1])")};
  const std::vector<SafetensorsTensor> run = StackAndBias();
  for (const std::string& entries : records) {
    CAPTURE(entries);
    CHECK(absl::IsInvalidArgument(
        PlanExportTensors(LayoutRecordOf(entries), run, WeightType::kFp32)
            .status()));
  }
}

TEST_CASE("a built-in model keeps its fp32 tensors, tied head and tables") {
  FaultFileSystem fs;
  const std::vector<SafetensorsTensor> run = {
      {.name = "model.embed_tokens.weight",
       .shape = {4, 2},
       .values = kStackValues},
      {.name = "model.norm.weight", .shape = {2}, .values = kBiasValues}};
  std::vector<SafetensorsTensor> stored = {run[0], run[0]};
  stored[1].name = "lm_head.weight";
  for (const char* name : {"model.norm.weight", "model.rotary_emb.inv_freq"}) {
    stored.push_back(
        {.name = name,
         .shape = {2},
         .values = {},
         .dtype = "F32",
         .bytes = absl::string_view(reinterpret_cast<const char*>(kBiasValues),
                                    sizeof(kBiasValues))});
  }
  REQUIRE(fs.CreateDirs("base").ok());
  REQUIRE(
      WriteSafetensors(&fs, "base/model.safetensors", stored, WeightType::kBf16)
          .ok());
  ModelConfig config;
  config.tied = true;
  const auto record = RecordHfLayout(&fs, "base", config);
  REQUIRE(record.ok());
  CHECK(ExportWithRecord(&fs, *record, run).tensors().size() == 4);
  CHECK(*ReadFile(&fs, "out/weights") ==
        *ReadFile(&fs, "base/model.safetensors"));
}

}  // namespace
}  // namespace diloco
