#include "common/data/draw_plan.h"

#include <cmath>
#include <random>
#include <set>

#include "common/data/data_range.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("a first stage keeps the order of earlier releases") {
  const DrawPlan mixed(
      {MakeStage({{"a", 0.7, {1}, {99}}, {"b", 0.3, {2}, {99}}}, 1, 5)});
  const DrawPlan single({MakeStage({{"a", 1, {1}, {99}}}, 1, 5)});
  const MixedOrder order({0.7, 0.3}, 5);
  for (uint64_t cursor = 0; cursor < 2500; ++cursor) {
    REQUIRE(mixed.At(cursor).source == order.At(cursor).source);
    REQUIRE(mixed.At(cursor).index == order.At(cursor).index);
    REQUIRE(single.At(cursor).index == cursor);
  }
}

TEST_CASE("no change of a mixture repeats or skips a sequence") {
  const uint64_t seed = GENERATE(range(0, 30));
  std::mt19937_64 random(seed);
  std::vector<DataStage> stages;
  std::map<uint64_t, std::set<uint64_t>> drawn;
  uint64_t cursor = 0;
  for (int stage = 0; stage < 6; ++stage) {
    // The last stage takes all that the first one left of its last block.
    const bool last = stage == 5;
    std::vector<OfferedSource> offers;
    offers.reserve(4);
    for (uint64_t file = 0; file < 4; ++file)
      offers.push_back(
          {"text", last ? 1.0 : 1.0 + random() % 9, {file}, {1'000'000}});
    std::shuffle(offers.begin(), offers.end(), random);
    if (!last) offers.resize(1 + random() % 4);
    stages.push_back(MakeStage(offers, 1, seed));
    stages.back().begin = cursor;
    stages.back().exact = random() % 2 == 0;
    const DrawPlan plan(stages);
    for (const uint64_t end = cursor + (last ? 4000 : random() % 1500);
         cursor < end; ++cursor) {
      const MixedOrder::Place place = plan.At(cursor);
      REQUIRE(drawn[offers[place.source].files[0]].insert(place.index).second);
    }
    for (const DrawPlan::Use& use : plan.Uses(cursor))
      REQUIRE(use.drawn == drawn[use.source.files[0]].size());
    REQUIRE(plan.Repeats(cursor).empty());
  }
  for (const auto& [file, indices] : drawn)
    CHECK(*indices.rbegin() == indices.size() - 1);
}

TEST_CASE("an exact stage meets any shares at every length") {
  std::mt19937_64 random(GENERATE(range(0, 30)));
  std::vector<OfferedSource> offers(2 + random() % (kMaxSources - 1));
  double sum = 0;
  for (uint64_t i = 0; i < offers.size(); ++i) {
    offers[i] = {
        "text", std::ldexp(1.0 + random() % 999, random() % 30), {i}, {9}};
    sum += offers[i].weight;
  }
  DataStage stage = MakeStage(offers, 1, random());
  stage.exact = true;
  const DrawPlan plan({stage});
  for (uint64_t cursor = 7; cursor < 1'000'000'000'000; cursor *= 9) {
    const std::vector<DrawPlan::Use> uses = plan.Uses(cursor);
    CHECK(uses[plan.At(cursor).source].drawn == plan.At(cursor).index);
    for (uint64_t i = 0; i < uses.size(); ++i) {
      REQUIRE(std::abs(static_cast<double>(uses[i].drawn) -
                       static_cast<double>(cursor) * offers[i].weight / sum) <=
              static_cast<double>(i + 1));
    }
  }
}

TEST_CASE("a source repeats once it has run out, or if its files were read") {
  std::vector<DataStage> stages = {
      MakeStage({{"*.bin", 1, {1}, {101}}}, 10, 0)};
  CHECK(DrawPlan(stages).Repeats(10).empty());
  CHECK(DrawPlan(stages).Repeats(11).at(0).starts_with("*.bin has run out"));
  stages.push_back(MakeStage({{"*.bin", 1, {1, 2}, {101, 101}}}, 10, 0));
  CHECK(DrawPlan(stages).Repeats(0).empty());
  stages.back().begin = 3;
  CHECK(DrawPlan(stages).Repeats(3).at(0).starts_with("*.bin shares files"));
}

}  // namespace
}  // namespace diloco
