// What the test device counts, and how the trainer meets a device's faults.
#include <ATen/core/dispatch/Dispatcher.h>

#include "absl/strings/str_split.h"
#include "common/model/training_cost.h"
#include "tests/device/device_case.h"
#include "worker/train/torch_replica.h"

namespace diloco::testing {
namespace {

TEST_CASE_METHOD(DeviceCase,
                 "a step waits once, however many documents it has") {
  TestDevice().has_plugin = GENERATE(true, false);
  train.coupled_head = GENERATE(false, true);
  train.optimizer = FindInnerOptimizer(GENERATE("adamw", "muon"));
  const Precision precision = GENERATE(Precision::kFp32, Precision::kBf16);
  const auto trainer = OnGpu(precision, {.micro_batch = 2});
  std::set<int64_t> op_counts;
  for (const size_t length : {1000, 9, 2}) {
    TestDevice() = {};
    Must(trainer->Step(Packed(5, length), 1e-3));
    CHECK(TestDevice().syncs == 1);
    op_counts.insert(TestDevice().ops);
  }
  CHECK(op_counts.size() == 1);
  CHECK(TestDevice().op_names.contains(
      precision == Precision::kBf16 ? "aten::_flash_attention_backward"
                                    : "aten::_efficient_attention_backward"));
}

TEST_CASE_METHOD(
    DeviceCase,
    "evaluation uploads the global model once, into no new memory") {
  const auto trainer = OnGpu(Precision::kFp32);
  const uint64_t model_bytes = 4 * trainer->layout().elements;
  TestDevice() = {};
  for (int i = 0; i < 3; ++i) Must(trainer->EvaluateAnchor(Packed(1, 7)));
  CHECK(TestDevice().uploaded_bytes / model_bytes == 1);
  CHECK(TestDevice().peak_bytes / model_bytes == 4);
}

TEST_CASE_METHOD(DeviceCase,
                 "an operation that throws or differs is replaced") {
  const auto sound = OnGpu(Precision::kBf16);
  Must(sound->Step(Packed(2, 7), 1e-2));
  const double loss = Must(sound->Evaluate(Packed(2, 7))).loss_sum;
  std::string op;
  SECTION("it throws") {
    op = TestDevice().throwing_op =
        GENERATE("aten::_flash_attention_forward", "aten::_fused_adamw_");
  }
  SECTION("it differs") {
    op = TestDevice().wrong_op =
        GENERATE("aten::_flash_attention_backward",
                 "aten::_fused_rms_norm_backward", "aten::addmm.dtype_out");
  }
  const auto trainer = OnGpu(Precision::kBf16);
  CHECK(std::exchange(TestDevice().op_names, {}).contains(op));
  Must(trainer->Step(Packed(2, 7), 1e-2));
  CHECK_FALSE(TestDevice().op_names.contains(op));
  CHECK(Must(trainer->Evaluate(Packed(2, 7))).loss_sum ==
        Approx(loss).epsilon(5e-3));
}

TEST_CASE_METHOD(DeviceCase, "a GPU without bf16 computes in fp32") {
  const auto loss = [&](Precision precision) {
    return Must(OnGpu(precision)->Step(Packed(2, 7), 0)).loss;
  };
  CHECK(loss(Precision::kBf16) != loss(Precision::kFp32));
  TestDevice().gpu.capability = 75;
  CHECK(loss(Precision::kBf16) == loss(Precision::kFp32));
}

TEST_CASE_METHOD(DeviceCase,
                 "out of memory, a step is the same with less at a time") {
  model.layers = 4;
  const auto step = [&](const TorchOptions& options,
                        uint64_t memory) -> absl::StatusOr<std::vector<float>> {
    TestDevice() = {};
    const auto trainer = OnGpu(Precision::kFp32, options);
    TestDevice().peak_bytes = 0;
    TestDevice().gpu.memory_bytes = memory;
    absl::Status status = trainer->Step(Packed(8, 7), 1e-3).status();
    if (status.ok()) return LocalOf(*trainer);
    CHECK(LocalOf(*trainer) == Theta());
    return status;
  };
  for (const TorchOptions& fits :
       {TorchOptions{.micro_batch = 2},
        TorchOptions{.micro_batch = 1, .recompute = true}}) {
    const std::vector<float> expected = Must(step(fits, 1 << 30));
    CHECK(Must(step({}, TestDevice().peak_bytes)) == expected);
  }
  const absl::Status refused =
      step({}, TestDevice().peak_bytes - 1000).status();
  // The model is far smaller than the device, so a restart may help.
  CHECK(absl::IsUnavailable(refused));
  CHECK_THAT(refused.ToString(), Catch::Contains("does not fit on cuda:0"));
}

TEST_CASE_METHOD(
    DeviceCase, "Llama 3.2 1B fits in 32 GB, and in 26 GB with recomputation") {
  model.layers = 16, model.hidden = 2048, model.ffn = 8192;
  model.heads = 32, model.kv_heads = 8, model.head_dim = 64;
  model.vocab = 128256, model.max_positions = 131072, model.tied = true;
  const bool recompute = GENERATE(false, true);
  train = {.optimizer = FindInnerOptimizer(GENERATE("adamw", "muon"))};
  const Device meta = CountingMetaDevice();
  const Layout layout = LayoutOf(model);
  const auto replica = Must(MakeReplicaOn(
      MakeBackend(meta, model, Precision::kBf16, /*self_test=*/false), model,
      layout, train, MemoryFit(0, recompute)));
  model.max_positions = 4096;
  // Reading the loss is the last thing that a step does.
  CHECK_THAT(
      replica->Step(Packed(1, 500), {4096, 1}, 1, 1e-3).status().ToString(),
      Catch::Contains("training step: LibTorch: Cannot copy out of meta"));
  const TrainingMode mode = {.gpu = true,
                             .bf16 = true,
                             .recompute = recompute,
                             .optimizer = train.optimizer};
  const double planned =
      RankStateBytes(model, layout.elements, mode, 1, Sharding::kNone) +
      ActivationBytes(model, 4096, mode);
  const double peak = TestDevice().peak_bytes;
  CHECK(peak < (recompute ? 26e9 : 32e9));
  CHECK(planned == Approx(peak).epsilon(0.02));
}

// This test needs its own process, since CUDA must be loaded first.
TEST_CASE_METHOD(DeviceCase, "CUDA loads, and has a kernel for every operation",
                 "[.audit]") {
  Must(CudaPlatform().LoadLibraries());
  if (absl::IsNotFound(CudaPlatform().Driver().status())) {
    CHECK_THAT(CudaPlatform().Select(0).status().ToString(),
               Catch::Contains("no NVIDIA driver"));
  }
  for (const Precision precision : {Precision::kFp32, Precision::kBf16}) {
    model.qk_norm = precision == Precision::kBf16;
    model.attention_bias = train.coupled_head = !model.qk_norm;
    model.head_dim = model.qk_norm ? 8 : 6;
    const auto trainer = OnGpu(precision);
    Must(trainer->Step(Packed(2, 7), 1e-3));
    Must(trainer->EvaluateAnchor(Packed(2, 7)));
  }
  CHECK(TestDevice().op_names.size() > 30);
  for (const std::string& op : TestDevice().op_names) {
    const std::pair<std::string, std::string> name = absl::StrSplit(op, '.');
    INFO(op);
    CHECK(c10::Dispatcher::singleton()
              .findSchemaOrThrow(name.first.c_str(), name.second.c_str())
              .hasKernelForDispatchKey(c10::DispatchKey::CUDA));
  }
}

}  // namespace

}  // namespace diloco::testing
