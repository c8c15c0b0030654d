#include "worker/tools/doctor.h"

#include <cstdio>
#include <string>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/resources.h"
#include "worker/tools/doctor_site.h"
#include "worker/tools/tool.h"
#include "worker/train/cpu/simd.h"
#include "worker/train/diagnosis.h"
#include "worker/train/island/c10d_group.h"

namespace diloco {
namespace {

void PrintMachine(GpuPlatform& platform) {
  const absl::StatusOr<GpuDriver> driver = platform.Driver();
  PrintFinding("driver",
               driver.ok() ? "supports CUDA " + CudaVersionText(driver->version)
                           : driver.status().message());
  const absl::StatusOr<int> libraries = platform.LoadLibraries();
  PrintFinding(
      "libraries",
      absl::StrCat("LibTorch ", TorchVersion(), ", ",
                   libraries.ok() ? "CUDA " + CudaVersionText(*libraries)
                                  : libraries.status().message()));
  const absl::Status plugin = platform.LoadPlugin().status();
  PrintFinding("plug-in", plugin.ok() ? "loaded" : plugin.message());
  if (libraries.ok()) {
    const absl::Status nccl = CheckNccl();
    PrintFinding("NCCL", nccl.ok() ? "loaded" : nccl.message());
  }
  PrintFinding(
      "device",
      absl::StrFormat("cpu: %d threads, %s, %s bf16, %.1f GB", AutoThreads(),
                      cpu::BestKernels().name, cpu::HasBf16() ? "with" : "no",
                      UsableMemoryBytes() / 1e9));
  for (size_t i = 0; driver.ok() && i < driver->gpus.size(); ++i) {
    const GpuInfo& gpu = driver->gpus[i];
    PrintFinding("device",
                 absl::StrFormat(
                     "cuda:%d: %s, compute capability %.1f, %.1f GB", i,
                     gpu.name, gpu.capability / 10.0, gpu.memory_bytes / 1e9));
  }
}

void PrintUsableDevices(GpuPlatform& platform) {
  const absl::StatusOr<GpuDriver> driver = platform.Driver();
  for (size_t i = 0; driver.ok() && i < driver->gpus.size(); ++i) {
    const absl::StatusOr<Device> device = OpenDevice(absl::StrCat("cuda:", i));
    if (device.ok()) {
      absl::PrintF("%s\n", device->name);
    } else {
      absl::PrintF("# %s\n", device.status().message());
    }
  }
  if (!driver.ok() && !absl::IsNotFound(driver.status())) {
    absl::PrintF("# %s\n", driver.status().message());
  }
  absl::PrintF("cpu\n");
}

const InnerOptimizer& Muon() { return *FindInnerOptimizer("muon"); }

// Returns whether everything passed.
bool PrintDiagnosis(const std::string& name, Precision precision,
                    const InnerOptimizer& optimizer,
                    absl::StatusOr<Diagnosis> found) {
  const bool muon = &optimizer == &Muon();
  const std::string where = absl::StrCat(name, " ", PrecisionName(precision),
                                         muon ? " with Muon: " : ": ");
  // The other checks are of kernels, and AdamW's trial has shown them.
  if (muon && found.ok()) found->checks.resize(1);
  if (!found.ok()) {
    PrintFinding("training",
                 absl::StrCat(where, "FAILED: ", found.status().message()));
    return false;
  }
  bool passed = true;
  for (const auto& [name, result] : found->checks) {
    const bool failed = !result.ok() && !absl::IsCancelled(result);
    const char* verdict = result.ok() ? " ok"
                          : failed    ? " FAILED: "
                                      : " not used: ";
    PrintFinding("self-test",
                 absl::StrCat(where, name, verdict, result.message()));
    passed &= !failed;
  }
  PrintFinding("training",
               absl::StrFormat("%s%.0f tokens/s, MFU %.1f%%, %.2f GB (%.1f M "
                               "parameters, %d tokens a step)",
                               where, found->tokens_per_second,
                               100 * found->mfu, found->memory_bytes / 1e9,
                               found->parameters / 1e6, found->batch_tokens));
  PrintFinding(
      "sync",
      absl::StrFormat(
          "%s%.3f s to flatten, encode and merge (%.1f ns a parameter)", where,
          found->sync_seconds, 1e9 * found->sync_seconds / found->parameters));
  return passed;
}

// Without the plug-ins a GPU trains slowly, and cannot be part of an island.
bool HasPlugins(const Device& device) {
  if (!device.gpu) return true;
  GpuPlatform* const platform = CurrentGpuPlatform();
  const bool connects = platform != &CudaPlatform() || CheckNccl().ok();
  if (platform->LoadPlugin().ok() && connects) return true;
  PrintFinding("plug-in", "FAILED: a GPU needs both plug-ins; see above");
  return false;
}

bool UsesItsGpu(const Device& device) {
  if (device.gpu_trouble.empty()) return true;
  PrintFinding("device", "FAILED: " + device.gpu_trouble +
                             ". To test the CPU, pass --device cpu");
  return false;
}

bool PrintIsland(Island& island) {
  const absl::StatusOr<double> rate = island.AllReduceBandwidth();
  PrintFinding("all-reduce",
               rate.ok()
                   ? absl::StrFormat("%.2f GB/s bus bandwidth over %d ranks",
                                     *rate / 1e9, island.ranks())
                   : absl::StrCat("FAILED: ", rate.status().message()));
  if (!rate.ok()) return false;
  const Precision precision =
      island.device().HasBf16() ? Precision::kBf16 : Precision::kFp32;
  const std::string name = absl::StrCat(island.ranks(), " ranks over ",
                                        island.device().gpu ? "NCCL" : "Gloo");
  bool passed = true;
  for (const InnerOptimizer* optimizer : {&kDefaultOptimizer, &Muon()}) {
    const RunSettings trial =
        TrialSettings(island.device(), precision, island.ranks(), *optimizer);
    const auto trainer = island.MakeTrainer(trial);
    passed &= PrintDiagnosis(
        name, precision, *optimizer,
        trainer.ok() ? TimeTrial(trial, **trainer) : trainer.status());
  }
  return passed;
}

// Prints the last line, and returns the exit code.
int Conclude(bool passed) {
  PrintFinding("verdict", passed ? "this machine can train"
                                 : "a check has failed; see above");
  return passed ? kExitOk : kExitFailed;
}

}  // namespace

int RunDoctor(const DoctorArguments& a) {
  if (a.list) {
    PrintUsableDevices(*CurrentGpuPlatform());
    return kExitOk;
  }
  const absl::StatusOr<Island*> island = a.island.Launch(
      {.threads = 0, .device = a.device}, {{"command", "doctor"}});
  if (!island.ok()) {
    absl::FPrintF(stderr, "doctor: %s\n", island.status().message());
    return ExitCodeOfTool(island.status());
  }
  if (!PrintSite(a.scratch, a.coordinator, a.proxy)) {
    if (*island != nullptr) (*island)->Exit(Conclude(false));
    return Conclude(false);
  }
  PrintMachine(*CurrentGpuPlatform());
  if (*island != nullptr) {
    if (!UsesItsGpu((*island)->device())) (*island)->Exit(Conclude(false));
    const bool passed = HasPlugins((*island)->device());
    (*island)->Exit(Conclude(PrintIsland(**island) && passed));
  }
  const absl::StatusOr<Device> device = OpenDevice(a.device);
  if (!device.ok()) {
    absl::FPrintF(stderr, "doctor: %s\n", device.status().message());
    return ExitCodeOfTool(device.status());
  }
  if (!UsesItsGpu(*device)) return Conclude(false);
  bool passed = HasPlugins(*device);
  for (const Precision precision : {Precision::kFp32, Precision::kBf16}) {
    if (precision == Precision::kBf16 && !device->HasBf16()) continue;
    passed &= PrintDiagnosis(device->name, precision, kDefaultOptimizer,
                             Diagnose(*device, precision, AutoThreads()));
  }
  const Precision best =
      device->HasBf16() ? Precision::kBf16 : Precision::kFp32;
  passed &= PrintDiagnosis(device->name, best, Muon(),
                           Diagnose(*device, best, AutoThreads(), Muon()));
  return Conclude(passed);
}

}  // namespace diloco
