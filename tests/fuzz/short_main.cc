// The fuzz targets without libFuzzer, for every test run: good inputs, changed
// in places that a fixed seed chooses. Finds what breaks at once; coverage and
// sanitizers are tests/fuzz/run's.
//
//   fuzz_short INPUTS DIR...
//
// Each DIR is named after a target and holds its seeds. One process tries all
// targets, because loading its libraries takes longer than most of them do.
// Before it tries an input it writes it to ./broken-TARGET, which is removed
// when all held.
#include <dlfcn.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <string>
#include <vector>

#include "common/base/logging.h"
#include "common/io/file_system.h"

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

std::vector<std::string> ReadSeeds(const std::string& dir) {
  FileSystem* const fs = FileSystem::Posix();
  const std::vector<std::string> names = fs->List(dir).value();
  DILOCO_CHECK(!names.empty()) << dir;
  std::vector<std::string> seeds;
  seeds.reserve(names.size());
  for (const std::string& name : names)
    seeds.push_back(ReadFile(fs, JoinPath(dir, name)).value());
  return seeds;
}

void TryTarget(const std::string& name, const std::vector<std::string>& seeds,
               size_t inputs) {
  // The build renames each target to Fuzz_TARGET, and exports it.
  const auto target = reinterpret_cast<int (*)(const uint8_t*, size_t)>(
      dlsym(RTLD_DEFAULT, ("Fuzz_" + name).c_str()));
  DILOCO_CHECK(target != nullptr) << "there is no target " << name;
  const std::string broken = "broken-" + name;
  // The file stays open, because ext4 flushes a rewritten file when it closes.
  const auto file = FileSystem::Posix()->OpenForWrite(broken).value();
  std::mt19937 random(1);
  for (size_t i = 0; i < inputs; ++i) {
    const std::string& seed = seeds[i % seeds.size()];
    const std::string input = i < seeds.size() ? seed : Changed(seed, random);
    DILOCO_CHECK(file->WriteAt(0, input).ok()) << broken;
    DILOCO_CHECK(file->Truncate(input.size()).ok()) << broken;
    target(reinterpret_cast<const uint8_t*>(input.data()), input.size());
  }
  std::remove(broken.c_str());
}

int Main(int argc, char** argv) {
  if (argc < 3) {
    std::fprintf(stderr, "usage: fuzz_short INPUTS DIR...\n");
    return 2;
  }
  SetLogLevel(LogLevel::kError);
  for (int i = 2; i < argc; ++i) {
    const std::string dir = argv[i];
    const std::string name = dir.substr(dir.rfind('/') + 1);
    TryTarget(name, ReadSeeds(dir), std::atoi(argv[1]));
    std::printf("%s: held\n", name.c_str());
    std::fflush(stdout);
  }
  return 0;
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) { return diloco::Main(argc, argv); }
