// Serves a text to eight readers at once, without a network. served_bench.py
// runs it.
//
//   bench_served pages|raw PATH
//
// `pages` reads every piece from a PieceServer. `raw` reads the pieces' bytes
// in ranges of 256 KiB, which is the cost of serving whole files. It prints the
// seconds, the CPU seconds, the bytes sent and the peak memory in KiB.
#include <sys/resource.h>
#include <zstd.h>

#include <algorithm>
#include <atomic>
#include <cstdio>
#include <ctime>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/corpus/piece_server.h"
#include "common/corpus/source_reader.h"
#include "common/corpus/text_pages.h"

namespace diloco {
namespace {

constexpr size_t kReaders = 8;

uint64_t ReadPages(PieceServer& server, size_t reader, const TextPiece& piece) {
  uint64_t sent = 0;
  for (TextRange range = {.piece = piece.number};;) {
    const std::string frame = server.Read(absl::StrCat(reader), range).value();
    if (frame.empty()) continue;
    sent += frame.size();
    if (ZSTD_getFrameContentSize(frame.data(), frame.size()) < kTextPageBytes)
      return sent;
    ++range.page;
  }
}

uint64_t ReadRaw(const PieceServer::Options& options,
                 const RecipeSource& source, const TextPiece& piece) {
  constexpr uint64_t kRangeBytes = 256 << 10;
  uint64_t sent = 0;
  for (uint32_t file = piece.file; file < piece.file + piece.files; ++file) {
    const uint64_t end = StartOfPart(source.files[file], piece.part + 1);
    for (uint64_t at = StartOfPart(source.files[file], piece.part); at < end;
         at += kRangeBytes) {
      std::string bytes(std::min(kRangeBytes, end - at), '\0');
      const auto opened = options.open(0, file).value();
      DILOCO_CHECK(opened->ReadAt(at, absl::MakeSpan(bytes)).ok());
      sent += bytes.size();
    }
  }
  return sent;
}

void Serve(bool raw, const std::string& path) {
  FileSystem* const fs = FileSystem::Posix();
  NamedText text;
  text.path = text.spec.path = path;
  const RunScale scale = {10'000'000'000, 16'000'000, 1024};
  TextRecipe recipe;
  recipe.sources.push_back(
      ListSource(fs, text, scale, [](const std::string&) {}).value().training);
  const RecipeSource& source = recipe.sources[0];
  PieceServer::Options options;
  options.open = [&](uint32_t /*source*/, uint32_t file) {
    return OpenLocalFile(fs, source, RootOfSource(path, source.directory),
                         file);
  };
  PieceServer server(recipe, options);
  const std::vector<TextPiece> pieces = PiecesOf(recipe);
  std::atomic<uint64_t> sent = 0;
  const Instant start = Clock::Real()->Now();
  const std::clock_t cpu_start = std::clock();
  std::vector<std::jthread> readers;
  readers.reserve(kReaders);
  for (size_t reader = 0; reader < kReaders; ++reader) {
    readers.emplace_back([&, reader] {
      for (const TextPiece& piece : pieces) {
        if (piece.number * kReaders / pieces.size() != reader) continue;
        sent += raw ? ReadRaw(options, source, piece)
                    : ReadPages(server, reader, piece);
      }
    });
  }
  readers.clear();
  rusage usage = {};
  DILOCO_CHECK(getrusage(RUSAGE_SELF, &usage) == 0);
  std::printf("%f %f %.0f %ld\n",
              absl::ToDoubleSeconds(Clock::Real()->Now() - start),
              static_cast<double>(std::clock() - cpu_start) / CLOCKS_PER_SEC,
              static_cast<double>(sent.load()), usage.ru_maxrss);
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) {
  if (argc != 3) {
    std::fputs("usage: bench_served pages|raw PATH\n", stderr);
    return 2;
  }
  diloco::Serve(std::string(argv[1]) == "raw", argv[2]);
  return 0;
}
