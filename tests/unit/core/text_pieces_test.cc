// Which pieces of the run's text workers prepare, and what they are leased.
#include <random>
#include <set>

#include "common/corpus/draw_order.h"
#include "tests/support/catch.h"
#include "tests/support/data_account.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

// A round takes 100 sequences of each worker. Every piece is estimated at 30.
struct TextRun : CoreRun {
  explicit TextRun(std::vector<uint64_t> sequences, uint32_t parts = 1)
      : lengths(std::move(sequences)) {
    auto pieces = std::make_shared<std::vector<DataFile>>();
    for (size_t i = 0; i < lengths.size(); ++i)
      pieces->push_back({{}, 30, "text", i % parts != 0});
    policy.files = std::move(pieces);
    policy.text = true;
    policy.seq_len = 10;
  }
  Decision Enter(const std::string& name,
                 const std::vector<OfferedSource>& own = {}) {
    JoinEvent event;
    event.worker = name;
    event.new_session = event.attempt = absl::StrCat(name, state.revision);
    event.take_over = true;
    event.sources = own;
    event.takes_text = own.empty();
    return Do(event);
  }
  // Reports every shard that the worker is asked for, until nothing changes.
  void Prepare(const std::string& name, uint64_t fingerprint = 1) {
    for (uint64_t seen = 0;
         std::exchange(seen, state.revision) != state.revision;) {
      BeatEvent beat{name, 1};
      TextReport& report = beat.text.emplace();
      for (const TextShard& shard : View(name).data.shards) {
        makers[shard.piece].insert(name);
        if (damaged.contains(shard.piece)) {
          report.failed.push_back(shard.piece);
          report.trouble = "damaged";
        } else {
          report.ready.push_back(
              {shard.piece, lengths[shard.piece] * 10 + 1, fingerprint});
        }
      }
      Do(beat);
    }
  }
  void Train(const Names& names, int rounds) {
    policy.train_tokens = 1'000'000;
    for (int round = 0; round < rounds; ++round) {
      for (int pass = 0; pass < 2; ++pass) {
        for (const std::string& name : names) Prepare(name);
      }
      for (const std::string& name : names) {
        UpdateValue value = Value(name, 0);
        value.data_end = state.workers.at(name).data_end + value.tokens;
        REQUIRE(Do(Verified(name, value)).status.ok());
      }
      Fold();
    }
  }
  std::set<DataAccount::Window> Trained() const {
    DataAccount account;
    for (const Fact& fact : facts) REQUIRE(account.Add(fact).empty());
    return account.folded();
  }

  std::vector<uint64_t> lengths;
  std::set<uint32_t> damaged;
  std::map<uint32_t, std::set<std::string>> makers;
};

// Five kinds of gzip files in a row, with 1 to 50 parts each. The first kind
// has a few large files, and the last has many small ones.
struct StreamedRun : TextRun {
  StreamedRun(uint32_t files, uint64_t sequences, uint64_t seed, bool even,
              uint32_t scale = 1)
      : TextRun({}) {
    std::mt19937 random(seed);
    recipe.seed = seed;
    recipe.even_draws = even;
    RecipeSource& source = recipe.sources.emplace_back();
    source.tokens_per_byte = 1;
    for (uint32_t i = 0; i < files; ++i) {
      const uint32_t percent = 100 * i / files;
      const int kind =
          (percent >= 10) + (percent >= 25) + (percent >= 45) + (percent >= 70);
      const auto parts = scale * static_cast<uint32_t>(1 + random() % 20 +
                                                       (4 - kind) * 30 / 4);
      source.files.push_back(
          {absl::StrCat(i, ".gz"), parts * sequences * 10 / 3, 0, parts, true});
      kinds.push_back(kind);
    }
    pieces = PiecesOf(recipe);
    lengths.assign(pieces.size(), sequences);
    policy.files =
        std::make_shared<std::vector<DataFile>>(PiecesAsFiles(recipe, 10));
    Enter("a");
    Enter("b");
  }

  TextRecipe recipe;
  std::vector<TextPiece> pieces;
  std::vector<int> kinds;  // The kind of each file.
};

TEST_CASE("a fiftieth of many compressed files is a fair sample of them") {
  const uint64_t seed = GENERATE(1, 2, 3, 4);
  std::map<bool, size_t> files_read;
  for (const bool even : {false, true}) {
    StreamedRun run(500, 12, seed, even);
    run.Train({"a", "b"}, static_cast<int>(run.pieces.size() * 12 / 50 / 200));
    std::set<uint32_t> files;
    std::vector<double> trained(5), text(5);
    const auto sequences = run.Trained();
    for (const auto& [piece, epoch, place] : sequences) {
      files.insert(run.pieces[piece].file);
      trained[run.kinds[run.pieces[piece].file]] +=
          1 / static_cast<double>(sequences.size());
    }
    files_read[even] = files.size();
    if (!even) continue;
    for (const TextPiece& piece : run.pieces)
      text[run.kinds[piece.file]] += 1 / static_cast<double>(run.pieces.size());
    for (size_t kind = 0; kind < text.size(); ++kind) {
      CAPTURE(seed, kind);
      CHECK(trained[kind] == Approx(text[kind]).epsilon(0.2));
    }
    CHECK(static_cast<double>(
              FilesTouched(run.recipe, *run.policy.files, sequences.size())) ==
          Approx(files.size()).epsilon(0.2));
  }
  CHECK(files_read[true] >= 4 * files_read[false]);
}

TEST_CASE("a short run on one long stream stays near its start") {
  StreamedRun run(1, 12, /*seed=*/1, /*even=*/true, /*scale=*/100);
  run.Train({"a", "b"}, 2);
  REQUIRE(run.pieces.size() >= 3000);
  CHECK(run.pieces[run.makers.rbegin()->first].part < 200);
}

TEST_CASE("an epoch of even draws decompresses less than twice the text") {
  StreamedRun run(80, 9, GENERATE(1, 2), /*even=*/true);
  run.Train({"a", "b"}, static_cast<int>(run.pieces.size() * 9 / 200 + 1));
  const auto trained = run.Trained();
  uint64_t decompressed = 0;
  for (uint32_t i = 0; i < run.pieces.size(); ++i) {
    REQUIRE(std::distance(trained.lower_bound({i, 0, 0}),
                          trained.lower_bound({i, 1, 0})) == 9);
    for (const std::string& worker : run.makers[i]) {
      const bool continues = (*run.policy.files)[i].follows &&
                             !(*run.policy.files)[i].begins_visit &&
                             run.makers[i - 1].contains(worker);
      decompressed += continues ? 1 : 1 + run.pieces[i].part;
    }
  }
  CHECK(decompressed <= 2 * run.pieces.size());
}

TEST_CASE(
    "workers start on three pieces, and their pools stay small and apart") {
  TextRun run(std::vector<uint64_t>(1000, 45));
  run.Enter("a");
  run.Enter("b");
  CHECK(run.View("a").data.shards.size() == 3);
  CHECK(run.Count<RoundOpened>() == 0);
  run.Train({"a", "b"}, 30);
  CHECK(run.Trained().size() == 6000);
  CHECK(run.View("a").data.shards.size() <= 24);
  CHECK(run.makers.size() <= 6000 / 45 + 2 * 16);
  for (const auto& [piece, makers] : run.makers) CHECK(makers.size() == 1);
}

TEST_CASE(
    "an epoch of text has every sequence once, except for damaged pieces") {
  for (unsigned seed = 0; seed < 20; ++seed) {
    CAPTURE(seed);
    std::mt19937 random(seed);
    std::vector<uint64_t> lengths = {50};
    for (uint64_t i = random() % 40; i > 0; --i)
      lengths.push_back(random() % 5 == 0 ? 0 : random() % 80);
    TextRun run(lengths, 1 + seed % 4);
    if (seed % 2 == 1) run.damaged = {2};
    run.Enter("a");
    run.Enter("b");
    run.Train({"a", "b"}, 2);
    run.Do(LeaveEvent{"b", "pre-empted"});
    run.Train({"a"}, 36);
    const auto trained = run.Trained();
    for (uint32_t piece = 0; piece < lengths.size(); ++piece) {
      CAPTURE(piece);
      const uint64_t count = std::distance(trained.lower_bound({piece, 0, 0}),
                                           trained.lower_bound({piece, 1, 0}));
      CHECK(count == (run.damaged.contains(piece) ? 0 : lengths[piece]));
    }
  }
}

TEST_CASE("a worker waits for missing text instead of repeating what it has") {
  TextRun run(std::vector<uint64_t>(40, 50));
  run.policy.wait_for = 1;
  for (uint32_t piece = 8; piece < 40; ++piece) run.damaged.insert(piece);
  run.Enter("a");
  run.Train({"a"}, 4);
  run.Prepare("a");
  CHECK(run.state.workers.at("a").data.end == 400);
  run.damaged.clear();
  run.Train({"a"}, 16);
  for (const auto& [piece, epoch, place] : run.Trained()) REQUIRE(epoch == 0);
}

TEST_CASE("the parts of a compressed file stay with one worker") {
  TextRun run(std::vector<uint64_t>(1000, 45), 10);
  run.Enter("a");
  run.Enter("b");
  run.Train({"a", "b"}, 50);
  for (const auto& [piece, makers] : run.makers)
    CHECK(makers == run.makers.at(piece - piece % 10));
}

TEST_CASE("a shard that differs from the first of its piece is not leased") {
  TextRun run({5000});
  run.policy.wait_for = 1;
  run.Enter("a");
  run.Prepare("a");
  run.Enter("b");
  run.Prepare("b", /*fingerprint=*/2);
  CHECK(run.state.workers.at("b").data.end == 0);
  CHECK(run.Count<TextPrepared>() == 1);
}

TEST_CASE(
    "a worker with its own data joins a run with text, and stays with its "
    "data") {
  TextRun run({5000});
  run.Enter("a");
  REQUIRE(run.Enter("own", {{"private", 1, {7}, {100'000}}}).status.ok());
  run.Train({"a", "own"}, 2);
  CHECK(run.state.data.sources ==
        SourceTokens{{"private", 2000}, {"text", 2000}});
  CHECK(run.View("own").data.shards.empty());
  CHECK(absl::IsInvalidArgument(run.Enter("own").status));
}

}  // namespace
}  // namespace diloco
