// A libcuda.so.1 with one GPU and nothing behind it, for the messages about
// drivers. FAKE_CUDA_VERSION and FAKE_CUDA_INIT set two of its answers.
#include <cstdio>
#include <cstdlib>

static int Setting(const char* name) {
  const char* value = std::getenv(name);
  return value == nullptr ? 0 : std::atoi(value);
}

extern "C" {
int cuInit(unsigned) { return Setting("FAKE_CUDA_INIT"); }
int cuDriverGetVersion(int* version) {
  *version = Setting("FAKE_CUDA_VERSION");
  return 0;
}
int cuDeviceGetCount(int* count) {
  *count = 1;
  return 0;
}
int cuDeviceGet(int* device, int index) {
  *device = index;
  return 0;
}
int cuDeviceGetName(char* name, int size, int) {
  std::snprintf(name, size, "Fake GPU");
  return 0;
}
int cuDeviceGetAttribute(int* value, int attribute, int) {
  *value = attribute == 75 ? 8 : 6;
  return 0;
}
int cuDeviceTotalMem_v2(size_t* bytes, int) {
  *bytes = 24'000'000'000;
  return 0;
}
}
