#include "coordinator/config/run_sizes.h"

#include "tests/support/catch.h"

namespace diloco {
namespace {

SizingInput FineTuneOf(double parameters, uint64_t text_tokens) {
  return {parameters, /*pretrained=*/true, /*positions=*/8192, text_tokens};
}

TEST_CASE("a run's sizes follow the model and the text") {
  const struct {
    SizingInput input;
    uint64_t tokens, seq_len, batch, steps;
    bool gpus;
  } rows[] = {
      {FineTuneOf(135e6, 400), 800, 128, 256, 2, false},
      {FineTuneOf(135e6, 25'000), 50'000, 512, 1024, 25, false},
      {FineTuneOf(135e6, 2'500'000), 5'000'000, 2048, 16384, 153, false},
      {FineTuneOf(1e9, 250'000'000), 250'000'000, 2048, 65536, 1908, true},
      {FineTuneOf(8e9, 25'000), 50'000, 512, 1024, 25, true},
      {FineTuneOf(8e9, 250e9), 1'000'000'000, 2048, 262144, 1908, true},
      {FineTuneOf(1e6, 250e9), 20'000'000, 2048, 16384, 611, false},
      {FineTuneOf(1e9, 0), 4'000'000, 2048, 16384, 123, true},
      {{.parameters = 1e6, .pretrained = true, .positions = 64},
       4'000'000,
       64,
       1024,
       1954,
       false},
      {{.parameters = 1e6, .text_tokens = 100'000},
       300'000,
       128,
       1024,
       147,
       false},
      {{.parameters = 5e6, .tokens = 4'000'000'000},
       4'000'000'000,
       512,
       32768,
       61036,
       true},
      {{.text_tokens = 1'000'000, .workers = 8, .epochs = 1.5, .seq_len = 300},
       1'500'000,
       300,
       2400,
       79,
       false},
      {{.batch_tokens = 64}, 4'000'000, 64, 64, 31250, false},
  };
  for (const auto& row : rows) {
    CAPTURE(&row - rows);
    const RunSizes sizes = SizeRun(row.input);
    CHECK(sizes.tokens == row.tokens);
    CHECK(sizes.seq_len == row.seq_len);
    CHECK(sizes.batch_tokens == row.batch);
    CHECK(sizes.steps == row.steps);
    CHECK(sizes.needs_gpus == row.gpus);
  }
}

TEST_CASE("the rate falls for large models and small batches") {
  CHECK(SizeRun(FineTuneOf(135e6, 1e9)).rate == 2e-4);
  CHECK(SizeRun(FineTuneOf(135e6, 25'000)).rate == 5e-5);
  CHECK(SizeRun(FineTuneOf(64 * 135e6, 1e9)).rate == 2.5e-5);
}

RunSizes NewModelOf(double parameters, uint64_t steps) {
  return SizeRun({.parameters = parameters,
                  .tokens = 2 * steps * 1024,
                  .batch_tokens = 1024});
}

TEST_CASE("smaller new models and shorter runs get a higher rate") {
  CHECK(NewModelOf(43e3, 1000).rate == Approx(8.2e-3).epsilon(0.01));
  CHECK(NewModelOf(1e6, 1000).rate == Approx(4.4e-3).epsilon(0.01));
  CHECK(NewModelOf(43e3, 100).rate > 2 * NewModelOf(43e3, 1000).rate);
  CHECK(NewModelOf(43e3, 100'000).rate == 2e-3);
  CHECK(NewModelOf(43e3, 1000).min_interval == 12);
  CHECK(NewModelOf(43e3, 5000).min_interval == 0);
}

TEST_CASE("the rules for small and large new models meet at 50 M") {
  const uint64_t steps = GENERATE(10, 1000, 100'000);
  const RunSizes below = NewModelOf(49.9e6, steps),
                 above = NewModelOf(50e6, steps);
  CHECK(below.rate == Approx(above.rate).epsilon(0.001));
  CHECK(above.boost == 1);
  CHECK(below.min_interval == above.min_interval);
  CHECK(below.outer_lr == above.outer_lr);
  CHECK(below.outer_momentum == above.outer_momentum);
}

}  // namespace
}  // namespace diloco
