#include "common/corpus/draw_order.h"

#include <algorithm>
#include <numeric>
#include <set>
#include <tuple>
#include <utility>

#include "absl/types/span.h"
#include "common/data/permutation.h"

namespace diloco {
namespace {

// The multiples of these fractions of 2^64 spread evenly over that range, and
// independently of each other: the golden ratio's and the square root of two's.
constexpr uint64_t kGoldenStep = 0x9E3779B97F4A7C15;
constexpr uint64_t kSilverStep = 0x6A09E667F3BCC909;
constexpr uint32_t kVisitGrowth = 3;

}  // namespace

std::vector<uint32_t> InOrderOfFiles(const std::vector<TextPiece>& pieces) {
  std::vector<uint32_t> order(pieces.size());
  std::iota(order.begin(), order.end(), 0);
  std::ranges::sort(order, {}, [&pieces](uint32_t i) {
    return std::tuple(pieces[i].source, pieces[i].file, pieces[i].part);
  });
  return order;
}

void OrderDraws(const TextRecipe& recipe, const std::vector<TextPiece>& pieces,
                std::vector<DataFile>& files) {
  const std::vector<uint32_t> listed = InOrderOfFiles(pieces);
  // The time at which each of `listed` is drawn, as a share of the epoch.
  std::vector<uint64_t> times(listed.size());
  const uint64_t seed = SeedFor(recipe.seed, Digest());
  for (size_t i = 0; i < times.size(); ++i) times[i] = seed + i * kGoldenStep;
  uint64_t dither = seed;
  for (size_t first = 0; first < listed.size(); ++first) {
    const TextPiece& piece = pieces[listed[first]];
    const RecipeFile& file = recipe.sources[piece.source].files[piece.file];
    if (!file.streams || piece.part > 0) continue;
    const auto own = absl::MakeSpan(times).subspan(first, file.parts);
    std::ranges::sort(own);
    dither += kSilverStep;
    for (uint32_t end = file.parts; end > 0;) {
      const uint32_t begin = end == 1 ? 0 : std::max(1U, end / kVisitGrowth);
      // A visit takes the time of any of its parts, so that equal files do not
      // all have their long visits at once.
      const uint64_t time = own[begin + ((dither >> 32) * (end - begin) >> 32)];
      std::ranges::fill(own.subspan(begin, end - begin), time);
      files[listed[first + begin]].begins_visit = true;
      end = begin;
    }
  }
  std::vector<uint32_t> order(listed.size());
  std::iota(order.begin(), order.end(), 0);
  std::ranges::stable_sort(order, {},
                           [&times](uint32_t i) { return times[i]; });
  for (size_t i = 0; i < order.size(); ++i)
    files[i].drawn_here = listed[order[i]];
}

uint64_t FilesTouched(const TextRecipe& recipe,
                      const std::vector<DataFile>& files, uint64_t sequences) {
  const std::vector<TextPiece> pieces = PiecesOf(recipe);
  std::set<std::pair<uint32_t, uint32_t>> seen;
  uint64_t touched = 0;
  for (uint32_t i = 0; i < files.size() && sequences > 0; ++i) {
    const uint32_t drawn = files[i].drawn_here.value_or(i);
    if (seen.emplace(pieces[drawn].source, pieces[drawn].file).second)
      touched += pieces[drawn].files;
    sequences -= std::min(sequences, files[drawn].windows);
  }
  return touched;
}

}  // namespace diloco
