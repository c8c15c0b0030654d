#include "worker/tools/doctor.h"

#include <cstdio>
#include <string>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/resources.h"
#include "common/io/file_system.h"
#include "common/rpc/enrolment.h"
#include "worker/tools/flags.h"
#include "worker/train/cpu/simd.h"
#include "worker/train/diagnosis.h"

namespace diloco {
namespace {

void PrintFinding(absl::string_view topic, absl::string_view text) {
  absl::PrintF("%-10s %s\n", topic, text);
  std::fflush(stdout);
}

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

// Returns whether everything passed.
bool PrintDiagnosis(const Device& device, Precision precision) {
  const std::string where =
      absl::StrCat(device.name, " ", PrecisionName(precision), ": ");
  const absl::StatusOr<Diagnosis> found =
      Diagnose(device, precision, AutoThreads());
  if (!found.ok()) {
    PrintFinding("training",
                 absl::StrCat(where, "FAILED: ", found.status().message()));
    return false;
  }
  bool passed = true;
  for (const auto& [name, result] : found->checks) {
    PrintFinding("self-test",
                 absl::StrCat(where, name, result.ok() ? " ok" : " FAILED: ",
                              result.message()));
    passed &= result.ok();
  }
  PrintFinding("training",
               absl::StrFormat("%s%.0f tokens/s, MFU %.1f%%, %.2f GB (%.1f M "
                               "parameters, %d tokens a step)",
                               where, found->tokens_per_second,
                               100 * found->mfu, found->memory_bytes / 1e9,
                               found->parameters / 1e6, found->batch_tokens));
  return passed;
}

// Returns whether everything passed.
bool PrintSite(const std::string& scratch, const std::string& coordinator) {
  const absl::StatusOr<uint64_t> free = FileSystem::Posix()->FreeBytes(scratch);
  PrintFinding("scratch",
               free.ok() ? absl::StrFormat("%.1f GB free", *free / 1e9)
                         : absl::StrCat("FAILED: ", free.status().message()));
  const std::string dir = JoinPath(scratch, "credentials");
  if (!HasCredentials(dir)) {
    PrintFinding("connection", "not checked: this worker has not enrolled");
    return free.ok();
  }
  const absl::StatusOr<Enrolled> answer = RenewCredentials(dir, coordinator);
  if (!answer.ok()) {
    PrintFinding("connection",
                 absl::StrCat("FAILED: ", answer.status().message()));
    return false;
  }
  PrintFinding("connection",
               absl::StrCat(answer->credentials.coordinator, " accepts ",
                            answer->certificate.name, " until ",
                            UtcText(answer->certificate.not_after)));
  PrintFinding("clock",
               absl::StrFormat("%+.1f s from the coordinator's",
                               absl::ToDoubleSeconds(answer->clock_ahead)));
  return free.ok();
}

}  // namespace

int RunDoctor(int argc, char** argv) {
  std::string name = "auto";
  bool list = false;
  Flags flags(
      "doctor",
      "Checks the driver, the libraries and a device, and times a few steps.");
  flags.Text("device", &name, "the device to test: auto, cpu, cuda or cuda:N");
  std::string scratch, coordinator;
  flags.Text(
      "scratch", &scratch,
      "also check this worker's disk, connection, certificate and clock");
  flags.Text("coordinator", &coordinator,
             "HOST:PORT, instead of the address stored in --scratch");
  flags.Switch("list-devices", &list,
               "only print the usable devices, one a line, and after # why "
               "others are not");
  if (const auto code = flags.Parse(argc, argv)) return *code;
  if (list) {
    PrintUsableDevices(*CurrentGpuPlatform());
    return kExitOk;
  }
  bool passed = scratch.empty() || PrintSite(scratch, coordinator);
  PrintMachine(*CurrentGpuPlatform());
  const absl::StatusOr<Device> device = OpenDevice(name);
  if (!device.ok()) {
    absl::FPrintF(stderr, "doctor: %s\n", device.status().message());
    return ExitCodeOfTool(device.status());
  }
  passed &= PrintDiagnosis(*device, Precision::kFp32);
  if (device->HasBf16()) passed &= PrintDiagnosis(*device, Precision::kBf16);
  return passed ? kExitOk : kExitFailed;
}

}  // namespace diloco
