// The GPU path computes what the CPU does. tests/gpu/run runs the [gpu] cases
// on real hardware.
#include "tests/device/device_case.h"
#include "tests/device/probe.h"
#include "worker/train/evaluator.h"
#include "worker/train/generator.h"

namespace diloco::testing {
namespace {

TEST_CASE_METHOD(DeviceCase, "loss and gradients match the CPU's", "[gpu]") {
  const Precision precision = GENERATE(Precision::kFp32, Precision::kBf16);
  SECTION("GQA") {}
  SECTION("tied, with z-loss and query and key norms") {
    model.tied = model.qk_norm = true;
    model.z_loss = 1e-2;
  }
  SECTION("biases, and widths that allow no joined products or wide loads") {
    model.attention_bias = true;
    model.head_dim = 6;
    model.ffn = 45;
  }
  SECTION("wide loads, and rows longer than a thread block") {
    model.head_dim = 16;
    model.kv_heads = model.heads;
    model.vocab = model.ffn = 2200;
  }
  SECTION("a vocabulary that is padded") {
    model.vocab = GENERATE(13, 131);
    model.tied = model.vocab == 131;
    model.z_loss = 1e-2;
  }
  for (const OpCheck& check :
       Must(OpenBackend("cuda", 1, model, precision)).checks) {
    INFO(check.name << ": " << check.result);
    CHECK((check.result.ok() || absl::IsCancelled(check.result)));
  }
  const auto probe = [&](const TorchOptions& options, Precision in) {
    return Must(RunForwardProbe(model, LayoutOf(model), Theta(), Packed(3, 7),
                                options, in));
  };
  const ForwardProbe cpu = probe({.device = "cpu"}, Precision::kFp32);
  const ForwardProbe gpu = probe({.device = "cuda"}, precision);
  const double limit = precision == Precision::kBf16 ? 4e-2 : 2e-5;
  CHECK(gpu.loss == Approx(cpu.loss).epsilon(limit / 10));
  CHECK(gpu.z_loss == Approx(cpu.z_loss).epsilon(limit / 10));
  CHECK(RelativeDistance(gpu.grads, cpu.grads) < limit);
  CHECK(probe({.device = "cpu", .recompute = true}, Precision::kFp32).grads ==
        cpu.grads);
  // A real GPU adds in no fixed order.
  const bool real = CurrentGpuPlatform() == &CudaPlatform();
  CHECK(RelativeDistance(
            probe({.device = "cuda", .recompute = true}, precision).grads,
            gpu.grads) <= (real ? limit / 4 : 0));
}

TEST_CASE_METHOD(DeviceCase,
                 "a step that is not finite is skipped on the device",
                 "[gpu]") {
  const auto trainer = OnGpu(GENERATE(Precision::kFp32, Precision::kBf16));
  std::vector<float> theta = Theta();
  theta[LayoutOf(model).Find("model.norm.weight")->offset] = INFINITY;
  Must(trainer->Load(0, theta));
  CHECK(Must(trainer->Step(Packed(2, 7), 1e-2)).skipped);
  CHECK(LocalOf(*trainer) == theta);
  Must(trainer->Load(0, Theta()));
  CHECK_FALSE(Must(trainer->Step(Packed(2, 7), 1e-2)).skipped);
  CHECK(std::isfinite(Norm(LocalOf(*trainer))));
  CHECK(trainer->optimizer_steps() == 1);
}

TEST_CASE_METHOD(DeviceCase, "the global model is evaluated between steps",
                 "[gpu]") {
  const auto trainer = OnGpu(GENERATE(Precision::kFp32, Precision::kBf16));
  const Batch batch = Packed(2, 7);
  const double start = Must(trainer->Evaluate(batch)).loss_sum;
  for (int step = 0; step < 2; ++step) {
    Must(trainer->Step(batch, 1e-2));
    CHECK(Must(trainer->EvaluateAnchor(batch)).loss_sum == Approx(start));
  }
  const double trained = Must(trainer->Evaluate(batch)).loss_sum;
  CHECK(trained < 0.9 * start);
  Must(trainer->Load(0, LocalOf(*trainer)));
  CHECK(Must(trainer->EvaluateAnchor(batch)).loss_sum == Approx(trained));
}

TEST_CASE_METHOD(DeviceCase,
                 "every device evaluates a bf16 run's rounded model") {
  TestDevice().gpu.capability = GENERATE(75, 80);
  const TorchOptions options = {.device =
                                    GENERATE(as<std::string>(), "cpu", "cuda")};
  const auto loss = [&](const std::vector<float>& theta) {
    return Must(MakeTrainer(model, theta, train, options)
                    ->EvaluateAnchor(Packed(2, 7)))
        .loss_sum;
  };
  std::vector<float> rounded = Theta();
  for (float& value : rounded) value = at::BFloat16(value);
  CHECK(loss(Theta()) != loss(rounded));
  train.precision = Precision::kBf16;
  CHECK(loss(Theta()) == loss(rounded));
}

TEST_CASE_METHOD(DeviceCase, "eval and sample give the CPU's results",
                 "[gpu]") {
  model.vocab = GENERATE(64, 131);
  const std::vector<float> theta = Theta();
  const auto loss = [&](const char* device) {
    return Must(Must(MakeEvaluator(model, LayoutOf(model), theta, 1, device))
                    ->Evaluate(Packed(2, 7)))
        .loss_sum;
  };
  const auto text = [&](const char* device) {
    return Must(Must(MakeGenerator(model, LayoutOf(model), theta, 1, device))
                    ->Generate({3, 1, 4}, {.tokens = 20, .temperature = 0}));
  };
  CHECK(loss("cuda") == Approx(loss("cpu")));
  CHECK(text("cuda") == text("cpu"));
}

}  // namespace

}  // namespace diloco::testing
