#include "coordinator/config/run_sizes.h"

#include <algorithm>
#include <bit>
#include <cmath>

#include "coordinator/core/auto_interval.h"

namespace diloco {
namespace {

constexpr double kToyParameters = 500e3;
constexpr double kSmallModelParameters = 20e6;
constexpr double kPublishedParameters = 50e6;
constexpr uint64_t kTrialTokens = 4'000'000;
constexpr uint64_t kUsualSteps = 1000;
constexpr uint64_t kFewestSteps = 20;
constexpr uint64_t kGpusOfASite = 8;
constexpr uint32_t kUsualInterval = 25;

// The rules for smaller new models were fitted on our own runs.
bool FollowsPublishedRecipes(const SizingInput& in) {
  return !in.pretrained && in.parameters >= kPublishedParameters;
}

uint64_t ChooseTokens(const SizingInput& in) {
  const uint64_t text = in.text_tokens;
  if (in.tokens > 0) return in.tokens;
  const uint64_t usual = FollowsPublishedRecipes(in)
                             ? static_cast<uint64_t>(20 * in.parameters)
                             : kTrialTokens;
  if (text == 0) return usual;
  if (in.epochs > 0)
    return static_cast<uint64_t>(
        std::ceil(in.epochs * static_cast<double>(text)));
  if (!in.pretrained) return std::min(3 * text, usual);
  // A fine-tune reads a small text twice, and a large one at most once.
  constexpr uint64_t kLargeText = 100'000'000;
  const auto most = static_cast<uint64_t>(
      std::clamp<double>(20 * in.parameters, kTrialTokens, 1e9));
  return std::min({2 * text, std::max(text, kLargeText), most});
}

uint64_t ChooseSeqLen(const SizingInput& in, uint64_t worker_tokens) {
  if (in.seq_len > 0) return in.seq_len;
  // A fine-tune should keep the model's context. From random weights, a short
  // run needs many steps more than it needs long sequences.
  uint64_t length = worker_tokens /
                    (in.pretrained ? kFewestSteps : kUsualSteps * kGpusOfASite);
  // The twentieth of a text that is held out should fill two sequences.
  if (in.text_tokens > 0) length = std::min(length, in.text_tokens / 40);
  return std::bit_floor(
      std::min(std::clamp<uint64_t>(length, kShortestSequence, 2048),
               in.batch_tokens > 0 ? std::min(in.positions, in.batch_tokens)
                                   : in.positions));
}

uint64_t ChooseBatch(const SizingInput& in, uint64_t worker_tokens,
                     uint64_t seq_len) {
  if (in.batch_tokens > 0) return in.batch_tokens;
  uint64_t largest =
      in.parameters < kSmallModelParameters ? 32 << 10 : 256 << 10;
  if (FollowsPublishedRecipes(in)) {
    // The recipes' global batch grows with the square root of the run's length.
    const auto global =
        static_cast<uint64_t>(14 * std::sqrt(worker_tokens * in.workers));
    largest = std::max<uint64_t>(
        1024, std::min<uint64_t>(global, 6'000'000) / in.workers);
  }
  // A toy model needs its steps, and has no use for several GPUs.
  const bool toy =
      !in.pretrained && in.parameters > 0 && in.parameters < kToyParameters;
  const uint64_t usual = std::clamp<uint64_t>(worker_tokens / kUsualSteps,
                                              toy ? 256 : 1024, largest);
  // Each GPU of a site gets a sequence, unless that leaves too few steps.
  const uint64_t least = std::min((toy ? 1 : kGpusOfASite) * seq_len,
                                  worker_tokens / kFewestSteps);
  const uint64_t batch = std::min(std::max(usual, least), worker_tokens);
  return seq_len * std::bit_floor(std::max<uint64_t>(1, batch / seq_len));
}

double ChooseRate(const SizingInput& in, uint64_t batch) {
  if (!in.pretrained)
    return 2e-3 * std::min(1.0, std::pow(90e6 / in.parameters, 0.2));
  const bool noisy = in.parameters >= kSmallModelParameters && batch < 32 << 10;
  return 2e-4 * std::min(1.0, std::sqrt(135e6 / in.parameters)) *
         (noisy ? 0.25 : 1);
}

// Returns the factor on the published rate. Smaller models and shorter runs
// need a higher rate. At 50,000 parameters, the factor is 4 for 1,000 steps and
// 9 for 100 steps. The factor falls to 1 at 50 M parameters, and in a run of
// 50,000 steps.
double ChooseBoost(const SizingInput& in, uint64_t steps) {
  if (in.pretrained || FollowsPublishedRecipes(in) || in.parameters == 0)
    return 1;
  const double halvings = std::log2(kUsualSteps / static_cast<double>(steps));
  return std::pow(kPublishedParameters / std::max(in.parameters, 40e3),
                  std::clamp(0.2 + 0.035 * halvings, 0.0, 0.35));
}

// Workers drift apart with the rate, so a higher rate needs earlier syncs. More
// than 100 rounds, or fewer than 12 steps in each, gain nothing.
uint32_t ChooseMinInterval(uint64_t steps, double boost) {
  const auto interval = static_cast<uint32_t>(std::lround(std::max(
      {12.0, kUsualInterval / boost, static_cast<double>(steps) / 100})));
  return interval < kUsualInterval ? interval : ThriftyInterval(steps);
}

}  // namespace

RunSizes SizeRun(const SizingInput& input) {
  RunSizes sizes;
  sizes.tokens = ChooseTokens(input);
  const uint64_t worker_tokens = sizes.tokens / input.workers;
  sizes.seq_len = ChooseSeqLen(input, worker_tokens);
  sizes.batch_tokens = ChooseBatch(input, worker_tokens, sizes.seq_len);
  const uint64_t step_tokens = input.workers * sizes.batch_tokens;
  sizes.steps = (sizes.tokens + step_tokens - 1) / step_tokens;
  sizes.warmup_tokens = std::min(sizes.tokens / 20, 200 * step_tokens);
  if (FollowsPublishedRecipes(input))
    sizes.warmup_tokens = std::min(sizes.tokens / 10, 500 * step_tokens);
  if (!input.pretrained) {
    // MuLoCo has these values for 1, 8 and 16 workers, and ours lie between.
    const uint64_t workers = input.workers;
    sizes.outer_lr = workers < 2 ? 0.7 : workers < 16 ? 0.9 : 1;
    sizes.outer_momentum = workers < 2    ? 0.6
                           : workers < 4  ? 0.7
                           : workers < 16 ? 0.8
                                          : 0.9;
  }
  sizes.boost = ChooseBoost(input, sizes.steps);
  sizes.rate = sizes.boost * ChooseRate(input, sizes.batch_tokens);
  sizes.min_interval = ChooseMinInterval(sizes.steps, sizes.boost);
  sizes.needs_gpus =
      input.parameters + input.idle_parameters >= 1e9 ||
      input.parameters * static_cast<double>(sizes.tokens) >= 1e15;
  return sizes;
}

}  // namespace diloco
