#include "common/model/initialiser.h"

#include <algorithm>
#include <cmath>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "common/base/little_endian.h"
#include "common/base/split_mix.h"
#include "common/io/digest.h"
#include "common/tensor/part_file.h"

namespace diloco {
namespace {

constexpr double kStd = 0.02;

// A standard normal variate times 2^16, as an integer: the sum of twelve
// uniform 16-bit numbers, centred (variance 12/12, tails end at 6). A counter
// gives three words, a word four numbers.
int64_t NormalTimes65536(uint64_t key, uint64_t counter) {
  constexpr uint64_t kGamma = 0x9e3779b97f4a7c15u;
  int64_t sum = 0;
  for (uint64_t word = 0; word < 3; ++word) {
    const uint64_t bits = SplitMix64(key + kGamma * (3 * counter + word));
    sum += static_cast<int64_t>(bits & 0xffff) +
           static_cast<int64_t>((bits >> 16) & 0xffff) +
           static_cast<int64_t>((bits >> 32) & 0xffff) +
           static_cast<int64_t>(bits >> 48);
  }
  return sum - 6 * 65535;
}

// Independent streams for each tensor, whatever its place in the layout.
uint64_t StreamKey(uint64_t seed, absl::string_view name) {
  const Digest digest = Sha256(absl::StrCat("diloco init ", seed, " ", name));
  return LoadLe<uint64_t>(digest.bytes.data());
}

}  // namespace

absl::Status InitialiseTheta(const ModelConfig& config, const Layout& layout,
                             uint64_t seed, absl::Span<float> theta) {
  if (static_cast<int64_t>(theta.size()) != layout.elements) {
    return absl::InvalidArgumentError(
        absl::StrCat("the model has ", theta.size(), " values, the layout ",
                     layout.elements));
  }
  return InitialiseRange(config, layout, seed, 0, theta);
}

absl::Status InitialiseRange(const ModelConfig& config, const Layout& layout,
                             uint64_t seed, int64_t first,
                             absl::Span<float> values) {
  // Products and roots of doubles are exact to the last bit by IEEE 754.
  const double residual_std =
      kStd / std::sqrt(2.0 * static_cast<double>(config.layers));
  return layout.FillRange(
      first, values,
      [&](const TensorSpec& tensor, int64_t offset, absl::Span<float> out) {
        if (tensor.decl.tensor_class == TensorClass::kBias)
          return absl::OkStatus();
        if (tensor.decl.tensor_class == TensorClass::kVector) {
          std::fill(out.begin(), out.end(), 1.0f);
          return absl::OkStatus();
        }
        const bool residual =
            absl::EndsWith(tensor.decl.name, ".o_proj.weight") ||
            absl::EndsWith(tensor.decl.name, ".down_proj.weight");
        const double scale = (residual ? residual_std : kStd) / 65536.0;
        const uint64_t key = StreamKey(seed, tensor.decl.name);
        for (size_t i = 0; i < out.size(); ++i) {
          const int64_t normal = NormalTimes65536(key, offset + i);
          out[i] = static_cast<float>(static_cast<double>(normal) * scale);
        }
        return absl::OkStatus();
      });
}

bool IsBuiltAtSites(const Layout& layout, uint32_t fragment, Codec down) {
  return layout.fragments[fragment].first * sizeof(float) >=
         PartFileBytes(down, layout.elements);
}

}  // namespace diloco
