// A sync on a device, beside one that changes a CPU's parameters in place.
#include "tests/device/device_case.h"
#include "tests/unit/train/part_files.h"

namespace diloco::testing {
namespace {

// The model's matrices straddle frames, and fill several pieces on two cores.
struct SyncCase : DeviceCase {
  SyncCase() { model.hidden = 72, model.ffn = 3001, model.vocab = 2500; }

  // The local parameters differ from the anchor, and are the same everywhere.
  std::unique_ptr<Trainer> Moved(bool on_gpu) const {
    // The default device, "auto", would put the reference on the GPU as well.
    auto trainer = on_gpu
                       ? OnGpu(Precision::kFp32)
                       : MakeTrainer(model, Theta(), train, {.device = "cpu"});
    Must(trainer->Advance(0, RandomTheta(trainer->layout(), 2)));
    return trainer;
  }

  std::vector<float> Update(Trainer& trainer,
                            Trainer::TakeOptions options) const {
    const auto file =
        Must(FileSystem::Posix()->OpenForWrite(dir.File("update")));
    PartWriter writer(file.get(),
                      {Codec::kFp32, 0, 0, trainer.layout().elements});
    Must(trainer.Encode(Must(trainer.Take(0, options)), writer));
    Must(writer.Finish().status());
    return ReadPart(dir.File("update"));
  }

  const TempDir dir;
};

TEST_CASE_METHOD(SyncCase, "a merge on a device has the bits of one in place",
                 "[gpu]") {
  using Mode = Trainer::MergeMode;
  const Mode mode = GENERATE(Mode::kMix, Mode::kCarry, Mode::kMixTaken);
  WritePart(dir.File("change"), RandomTheta(LayoutOf(model), 3));
  const std::vector<float> steps = RandomTheta(LayoutOf(model), 4);
  const auto merged = [&](bool on_gpu) {
    const auto trainer = Moved(on_gpu);
    for (const float mix : {0.3f, 1.0f, 0.0f}) {
      Must(trainer->Take(0, {.keep = true}));
      Must(trainer->Advance(0, steps));
      Must(trainer->Merge(0, OpenPart(dir.File("change")), mode, mix));
      if (mode == Mode::kMix && mix == 1) break;  // 0 would erase the others.
    }
    return LocalOf(*trainer);
  };
  CHECK((merged(true) == merged(false)));
}

TEST_CASE_METHOD(SyncCase, "an update is the same whole and in pieces",
                 "[gpu]") {
  const auto cpu = Moved(false), gpu = Moved(true);
  for (const bool flatten : {false, true}) {
    const std::vector<float> whole =
        Update(*cpu, {.copy = true, .flatten = flatten});
    CHECK((Update(*cpu, {.flatten = flatten}) == whole));
    CHECK(RelativeDistance(Update(*gpu, {.flatten = flatten}), whole) < 1e-4);
  }
}

TEST_CASE_METHOD(SyncCase, "a repeated take leaves out the later steps",
                 "[gpu]") {
  const auto trainer = Moved(GENERATE(false, true));
  const bool flatten = GENERATE(false, true);
  const std::vector<float> first =
      Update(*trainer, {.flatten = flatten, .keep = true});
  Must(trainer->Advance(0, RandomTheta(trainer->layout(), 4)));
  const std::vector<float> live = LocalOf(*trainer);
  CHECK((Update(*trainer, {.flatten = flatten, .again = true}) == first));
  CHECK((LocalOf(*trainer) == live));
}

}  // namespace
}  // namespace diloco::testing
