// The fragments of a pipelined sync are reported as one round.
#include "coordinator/history/round_joiner.h"

#include <cmath>
#include <vector>

#include "coordinator/history/run_history.h"
#include "tests/support/catch.h"
#include "tests/unit/monitor/sample_run.h"

namespace diloco {
namespace {

constexpr uint32_t kParts = 4;

// In each round, "a" submits, "b" is rejected and the deadline is extended.
std::vector<Fact> Journal(uint32_t parts, uint64_t rounds) {
  RunCreated created = SampleCreation(parts);
  created.whole_rounds = parts > 1;
  std::vector<Fact> journal = {created};
  const double norm = 2 / std::sqrt(parts);
  for (uint64_t round = 1; round <= rounds; ++round) {
    for (uint32_t f = 0; f < parts; ++f)
      journal.push_back(SampleRound(round, 3, f)[0]);
    for (uint32_t f = 0; f < parts; ++f) {
      journal.emplace_back(RoundExtended{f, round, {}, "too few"});
      journal.emplace_back(LeaseAdded{f, round, {"b"}, "late"});
      journal.emplace_back(UpdateRefused{f, round, "b", {}, "not finite"});
    }
    for (uint32_t f = 0; f < parts; ++f) {
      UpdateCommitted update = {f, round, "a", {}, 0, norm};
      update.value.bytes = 400 / parts;
      update.value.loss = update.value.lr_sum = update.value.steps = 3;
      std::vector<Fact> facts = SampleRound(round, 3, f, norm);
      std::get<VersionPublished>(facts[2]).blob.bytes = 200 / parts;
      journal.insert(journal.end(), {update, facts[1], facts[2]});
    }
  }
  return journal;
}

template <typename Kind>
std::vector<Kind> Joined(const std::vector<Fact>& journal, size_t first = 0) {
  RoundJoiner joiner(kParts);
  std::vector<Kind> found;
  for (size_t i = first; i < journal.size(); ++i) {
    for (const Fact& fact : joiner.Add(journal[i])) {
      if (const auto* kind = std::get_if<Kind>(&fact)) found.push_back(*kind);
    }
  }
  return found;
}

TEST_CASE("the parts of a round become the records of a plain one") {
  const std::vector<Fact> plain = Journal(1, 2);
  RoundJoiner joiner;
  size_t next = 0;
  for (const Fact& part : Journal(kParts, 2)) {
    for (Fact& fact : joiner.Add(part)) {
      if (auto* version = std::get_if<VersionPublished>(&fact))
        version->version /= kParts;
      if (auto* update = std::get_if<UpdateCommitted>(&fact))
        update->norm = Rounded(update->norm);
      if (auto* closed = std::get_if<RoundClosed>(&fact))
        closed->members[0].norm.whole = Rounded(closed->members[0].norm.whole);
      CAPTURE(next);
      CHECK((next == 0 || fact == plain.at(next)));
      ++next;
    }
  }
  CHECK(next == plain.size());
}

TEST_CASE("a reader that begins anywhere gets whole records or none") {
  const std::vector<Fact> journal = Journal(kParts, 2);
  const size_t first_close = 2 + 4 * kParts;
  for (size_t first = 0; first <= journal.size() / 2; ++first) {
    CAPTURE(first);
    for (const auto& update : Joined<UpdateCommitted>(journal, first))
      CHECK(update.value.bytes == 400);
    const auto closes = Joined<RoundClosed>(journal, first);
    REQUIRE(closes.size() == (first <= first_close ? 2 : 1));
    CHECK(closes[0].members[0].tokens == 1000);
    CHECK(Joined<VersionPublished>(journal, first).size() == closes.size());
  }
}

TEST_CASE("a sync that ends in its middle counts with the parts that it has") {
  std::vector<Fact> journal = Journal(kParts, 1);
  journal.resize(journal.size() - 3);
  CHECK(Joined<VersionPublished>(journal).empty());
  SECTION("by a restore") { journal.emplace_back(LineageStarted()); }
  SECTION("by a void part of release 0.5.0") {
    RoundClosed closed;
    closed.fragment = kParts - 1;
    closed.round = 1;
    journal.emplace_back(closed);
  }
  CHECK(Joined<RoundClosed>(journal).at(0).members.at(0).tokens == 750);
  CHECK(Joined<VersionPublished>(journal).at(0).version == 3);
}

TEST_CASE("a part that a rollback has left behind joins the others' round") {
  RoundJoiner joiner(2);
  std::vector<Fact> joined;
  for (size_t step = 0; step < 3; ++step) {
    CHECK(joiner.Add(SampleRound(5, 3, 0)[step]).empty());
    joined = joiner.Add(SampleRound(4, 3, 1)[step]);
  }
  CHECK(std::get<VersionPublished>(joined.at(0)).round == 5);
}

TEST_CASE("a history that was saved after any record continues unchanged") {
  const std::vector<Fact> journal = Journal(kParts, 12);
  const auto read = [&journal](RunHistory history, size_t end) {
    for (size_t i = history.position(); i < end; ++i)
      history.Add(journal[i], static_cast<double>(i));
    return nlohmann::json::parse(history.ToJson().dump());
  };
  const nlohmann::json whole = read({}, journal.size());
  CHECK(whole["points"].size() == 1 + 12);
  CHECK(whole["events"].size() == 2 * 12);
  for (size_t saved = 1; saved < journal.size(); ++saved) {
    CAPTURE(saved);
    REQUIRE(read(RunHistory::FromJson(read({}, saved)), journal.size()) ==
            whole);
  }
}

}  // namespace
}  // namespace diloco
