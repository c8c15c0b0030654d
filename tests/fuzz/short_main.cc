// The fuzz targets without libFuzzer, for every test run: good inputs, changed
// in places that a fixed seed chooses. Finds what breaks at once; coverage and
// sanitizers are tests/fuzz/run's.
//
//   fuzz_short TARGET INPUTS FILE...
//
// Before it tries an input it writes it to ./broken-TARGET, which is removed
// when all held.
#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <map>
#include <random>
#include <string>
#include <vector>

#include "common/base/logging.h"
#include "common/io/file_system.h"

// The targets, renamed by the build.
#define DILOCO_FUZZ_TARGETS(X) \
  X(token_file)                \
  X(safetensors)               \
  X(hf_config)                 \
  X(tokenizer)                 \
  X(tokenizer_json)            \
  X(manifest)                  \
  X(text) X(part_file) X(sparse) X(enrolment) X(store_reply) X(aws_profile)
#define DILOCO_DECLARE(name) \
  extern "C" int Fuzz_##name(const uint8_t* data, size_t size);
DILOCO_FUZZ_TARGETS(DILOCO_DECLARE)

namespace diloco {
namespace {

std::string Changed(std::string input, std::mt19937& random) {
  const auto below = [&random](size_t n) {
    return std::uniform_int_distribution<size_t>(0, n - 1)(random);
  };
  for (size_t i = 0, changes = 1 + below(4); i < changes; ++i) {
    if (input.empty()) return input;
    const size_t at = below(input.size());
    const size_t length = std::min(input.size() - at, 1 + below(16));
    constexpr char kOdd[] = {'\0', '\1', '\x7f', '\x80', '\xff', '"', '9', '-'};
    switch (below(6)) {
      case 0:
        input[at] ^= static_cast<char>(1 << below(8));
        break;
      case 1:
        input[at] = kOdd[below(sizeof(kOdd))];
        break;
      case 2:
        std::fill_n(input.begin() + static_cast<ptrdiff_t>(at), length,
                    kOdd[below(sizeof(kOdd))]);
        break;
      case 3:
        input.erase(at, length);
        break;
      case 4:
        input.insert(at, input.substr(below(input.size()), length));
        break;
      default:
        input.resize(at);
    }
  }
  return input;
}

int Main(int argc, char** argv) {
#define DILOCO_ENTRY(name) {#name, Fuzz_##name},
  const std::map<std::string, int (*)(const uint8_t*, size_t)> targets = {
      DILOCO_FUZZ_TARGETS(DILOCO_ENTRY)};
  if (argc < 4 || targets.count(argv[1]) == 0) {
    std::fprintf(stderr, "usage: fuzz_short TARGET INPUTS FILE...\n");
    return 2;
  }
  SetLogLevel(LogLevel::kError);
  FileSystem* const fs = FileSystem::Posix();
  std::vector<std::string> seeds;
  for (int i = 3; i < argc; ++i) {
    const auto seed = ReadFile(fs, argv[i]);
    DILOCO_CHECK(seed.ok()) << seed.status();
    seeds.push_back(*seed);
  }
  const std::string broken = std::string("broken-") + argv[1];
  std::mt19937 random(1);
  const int inputs = std::atoi(argv[2]);
  for (int i = 0; i < inputs; ++i) {
    const std::string& seed = seeds[static_cast<size_t>(i) % seeds.size()];
    const std::string input =
        static_cast<size_t>(i) < seeds.size() ? seed : Changed(seed, random);
    std::FILE* const file = std::fopen(broken.c_str(), "wb");
    DILOCO_CHECK(file != nullptr) << broken;
    std::fwrite(input.data(), 1, input.size(), file);
    std::fclose(file);
    targets.at(argv[1])(reinterpret_cast<const uint8_t*>(input.data()),
                        input.size());
  }
  std::remove(broken.c_str());
  return 0;
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) { return diloco::Main(argc, argv); }
