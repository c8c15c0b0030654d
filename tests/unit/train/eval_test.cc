// eval as a library: the same loss as in training, windows, refusals.
#include "worker/tools/eval.h"

#include <cmath>
#include <string>

#include "absl/strings/match.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"
#include "tests/unit/train/small_model.h"
#include "worker/tools/local_run.h"

namespace diloco {
namespace {

using testing::Must;

FileSystem* const kDisk = FileSystem::Posix();

// Bytes that are ids of the small model, and text.
std::string Pattern(int tokens) {
  std::string text;
  for (int i = 0; i < tokens; ++i)
    text.push_back(static_cast<char>(1 + i * 7 % 50));
  return text;
}

// A model that was trained for a few steps, and what it is evaluated on.
struct Trained {
  Trained() {
    std::string shard;
    for (const char c : Pattern(400)) shard += {c, '\0'};
    Must(WriteFileAtomic(kDisk, dir.File("a.bin"), shard));
    // 24 whole windows of 16, as the shard has.
    Must(WriteFileAtomic(kDisk, dir.File("text"), Pattern(24 * 16 + 1)));
    LocalRunOptions run;
    run.model = testing::SmallConfig();
    run.train = testing::SmallTrain();
    run.train.seq_len = 16;
    run.steps = 5;
    run.batch = 4;
    run.data = {dir.File("a.bin")};
    run.eval = dir.File("a.bin");
    run.out = dir.File("model");
    trained = *Must(RunLocal(kDisk, Clock::Real(), run, [](const LocalStep&) {
               })).eval;
    options.model = run.out;
    options.seq_len = 16;
    options.tokenizer = "bytes";
  }
  absl::StatusOr<EvalReport> Run() {
    return EvaluateModel(kDisk, options, [this](uint64_t done, uint64_t all) {
      told = done;
      told_all = all;
    });
  }
  std::string Refused() { return std::string(Run().status().message()); }

  TempDir dir;
  LocalEval trained;
  EvalOptions options;
  uint64_t told = 0;
  uint64_t told_all = 0;
};

TEST_CASE("eval: a shard and its text have the loss that training told") {
  Trained model;
  model.options.data = model.dir.File("a.bin");
  const EvalReport shard = Must(model.Run());
  REQUIRE(shard.tokens == 24 * 16);
  REQUIRE(shard.loss == Approx(model.trained.loss));
  REQUIRE_FALSE(shard.bits_per_byte.has_value());
  REQUIRE(model.told == 24 * 16);
  model.options.data.clear();
  model.options.text = model.dir.File("text");
  model.options.tokens = shard.tokens;  // The shard lacks the text's end token.
  const EvalReport text = Must(model.Run());
  REQUIRE(text.tokens == shard.tokens);
  REQUIRE(text.loss == Approx(shard.loss));
  // A byte is a token.
  REQUIRE(*text.bits_per_byte == Approx(text.loss / std::log(2.0)));
}

TEST_CASE("eval: what is behind the last whole window counts, or so many") {
  Trained model;
  model.options.text = model.dir.File("text");
  Must(WriteFileAtomic(kDisk, model.options.text, Pattern(40)));
  const EvalReport whole = Must(model.Run());
  REQUIRE(whole.tokens == 40);  // The end token counts.
  model.options.tokens = 32;
  const EvalReport first = Must(model.Run());
  REQUIRE(first.tokens == 32);
  REQUIRE(model.told_all == 32);
  REQUIRE(first.loss != Approx(whole.loss).epsilon(1e-6));
  // Fewer than a window has.
  model.options.tokens = 3;
  REQUIRE(Must(model.Run()).tokens == 3);
  model.options.tokens = 0;
  Must(
      WriteFileAtomic(kDisk, model.options.text, "\xEF\xBB\xBF" + Pattern(40)));
  REQUIRE(Must(model.Run()).loss == whole.loss);
  // All of the text is shorter than a window.
  Must(WriteFileAtomic(kDisk, model.options.text, Pattern(12)));
  model.options.tokens = 5;
  REQUIRE(Must(model.Run()).tokens == 5);
  Must(WriteFileAtomic(kDisk, model.options.text, Pattern(40)));
  // From windows of one token nothing can be known but the token before.
  model.options.tokens = 0;
  model.options.seq_len = 1;
  REQUIRE(Must(model.Run()).tokens == 40);
}

TEST_CASE("eval: of JSON lines it is the text that counts") {
  Trained model;
  model.options.text = model.dir.File("text");
  Must(WriteFileAtomic(kDisk, model.options.text, "!#$%&'\n()*+,-.\n"));
  const EvalReport plain = Must(model.Run());
  model.options.text = model.dir.File("text.jsonl");
  model.options.field = "body";
  Must(WriteFileAtomic(kDisk, model.options.text,
                       "{\"body\": \"!#$%&'\", \"id\": 1}\n"
                       "{\"body\": \"\"}\n{\"body\": \"()*+,-.\"}\n"));
  const EvalReport objects = Must(model.Run());
  CHECK(objects.tokens == plain.tokens);
  CHECK(objects.loss == plain.loss);
  CHECK(*objects.bits_per_byte == *plain.bits_per_byte);
  model.options.field.clear();
  CHECK(absl::StrContains(model.Refused(), "text.jsonl:1: "));
}

TEST_CASE("eval: what is not UTF-8 is refused") {
  Trained model;
  model.options.text = model.dir.File("text");
  Must(WriteFileAtomic(kDisk, model.options.text, "\x01\xff"));
  REQUIRE(absl::StrContains(model.Refused(), "text:1: not UTF-8 at byte 1"));
}

TEST_CASE("eval: what cannot be is refused, with the reason") {
  Trained model;
  REQUIRE(absl::StrContains(model.Refused(), "give either --data"));
  model.options.text = model.dir.File("text");
  model.options.data = model.dir.File("a.bin");
  REQUIRE(absl::StrContains(model.Refused(), "give either --data"));
  model.options.data.clear();
  model.options.seq_len = 1 << 20;
  REQUIRE(absl::StrContains(model.Refused(), "positions"));
  model.options.seq_len = 16;
  Must(WriteFileAtomic(kDisk, model.options.text, "\n"));
  REQUIRE(absl::StrContains(model.Refused(), "0 tokens of text"));
  Must(WriteFileAtomic(kDisk, model.options.text, "\x01z"));
  REQUIRE(absl::StrContains(model.Refused(), "token 1 is 122, the model has"));
  Must(WriteFileAtomic(kDisk, model.options.text, "PAR1\x15"));
  REQUIRE(absl::StrContains(model.Refused(), "a Parquet table"));
  Must(WriteFileAtomic(kDisk, model.options.text, std::string("\1\0", 2)));
  REQUIRE(absl::StrContains(model.Refused(), "text:1: a NUL character"));
  model.options.text = model.dir.File("gone");
  REQUIRE(absl::StrContains(model.Refused(), "gone"));
}

}  // namespace
}  // namespace diloco
