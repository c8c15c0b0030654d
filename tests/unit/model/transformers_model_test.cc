// trainer.json, and which workers may join a run of the trainer `transformers`.
#include "common/model/transformers_model.h"

#include <random>

#include "absl/strings/match.h"
#include "common/model/named_tensors.h"
#include "common/model/training_cost.h"
#include "nlohmann/json.hpp"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// Runs have stored this text, so it must not change.
constexpr char kFormatOne[] = R"({"format": 1, "transformers": "5.24.0",
  "config": "{}", "vocab": 300, "positions": 64, "context_key": "n_ctx",
  "bos_ids": [], "eos_ids": [2, 7], "pad_ids": [0], "is_new": true,
  "separates_documents": false, "active_parameters": 5000, "activations": 90,
  "recomputed_activations": 30})";

TEST_CASE("trainer.json gives the model's vocabulary, tokens and costs") {
  ModelConfig model;
  REQUIRE(ApplyTrainerJson(kFormatOne, model).ok());
  CHECK(model.vocab == 300);
  CHECK(model.max_positions == 64);
  CHECK(model.eos_ids == std::vector{2, 7});
  CHECK(model.transformers ==
        TransformersModel{true, false, 5000, 90, 30, "n_ctx"});
}

TEST_CASE("the memory of a sequence includes the scores of its attention") {
  auto root = nlohmann::json::parse(kFormatOne);
  root["activation_bytes"] = 200;
  root["score_bytes"] = 6;
  ModelConfig model;
  REQUIRE(ApplyTrainerJson(root.dump(), model).ok());
  CHECK(ActivationBytes(model, 64, {.gpu = true, .bf16 = true}) ==
        uint64_t{64} * (200 + 64 * 6 + 300));
  CHECK(ActivationBytes(model, 64, {}) ==
        uint64_t{64} * (4 * 90 + 64 * 6 + 300));
}

TEST_CASE("trainer.json with a missing or a wrong value names the key") {
  const nlohmann::json good = nlohmann::json::parse(kFormatOne);
  for (const auto& [key, unused] : good.items()) {
    if (key == "config" || key == "transformers") continue;  // Only for sites.
    for (const char* wrong : {"null", "-1", "1e30", "[-1]", "{}"}) {
      nlohmann::json bad = good;
      bad[key] = nlohmann::json::parse(wrong);
      ModelConfig model;
      CHECK(absl::StrContains(ApplyTrainerJson(bad.dump(), model).message(),
                              ": " + key + ": "));
    }
  }
}

TEST_CASE("a damaged trainer.json is refused or stays within its limits") {
  std::mt19937 random(GENERATE(1, 2, 3));
  for (int i = 0; i < 300; ++i) {
    std::string text = kFormatOne;
    text[random() % text.size()] = static_cast<char>(random());
    if (random() % 8 == 0) text.erase(0, random() % text.size());
    ModelConfig model;
    const absl::Status status = ApplyTrainerJson(text, model);
    REQUIRE((status.ok() ? model.vocab >= 2 && model.max_positions >= 1
                         : absl::IsInvalidArgument(status)));
  }
}

TEST_CASE("only a site of the run's trainer joins, even with equal tensors") {
  constexpr char kList[] = R"([["w", [2, 2], "parameter"]])";
  ModelConfig run = ParseTensorList(kList).value();
  CHECK(absl::StrContains(
      CheckWorkerTensors(run, kList, kTransformersTrainer).message(),
      "its own Python script"));
  run.transformers = TransformersModel();
  CHECK(CheckWorkerTensors(run, kList, kTransformersTrainer).ok());
  for (const char* list : {kList, ""}) {
    CHECK(absl::StrContains(CheckWorkerTensors(run, list).message(),
                            kTransformersCommand));
  }
}

}  // namespace
}  // namespace diloco
