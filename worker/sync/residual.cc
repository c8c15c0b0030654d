#include "worker/sync/residual.h"

#include <algorithm>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"

namespace diloco {
namespace {

constexpr absl::string_view kBefore = "residual";
constexpr absl::string_view kAfter = "residual_after";

std::string NameOf(absl::string_view name, uint32_t fragment) {
  return fragment == 0 ? std::string(name) : absl::StrCat(name, ".", fragment);
}

}  // namespace

PartEncoding Residual::Begin(bool wanted, size_t elements, Rounding rounding) {
  PartEncoding encoding;
  encoding.rounding = rounding;
  after_ = {};
  if (!wanted && std::ranges::all_of(before_.span(),
                                     [](float value) { return value == 0; })) {
    before_ = {};
    return encoding;
  }
  if (before_.size() != elements) before_ = PageBuffer(elements);
  after_ = PageBuffer(elements);
  encoding.residual = before_.span();
  if (wanted) encoding.error = after_.span();
  return encoding;
}

void Residual::Accepted() {
  if (!pending()) return;
  before_ = std::move(after_);
  after_ = {};
}

void Residual::NotCounted() { after_ = {}; }

void Residual::Lost() {
  if (pending()) Clear();
}

void Residual::DropFrom(size_t first) {
  if (first < before_.size()) {
    std::fill_n(before_.data() + first, before_.size() - first, 0.0f);
  }
}

PageBuffer Residual::Release(float kept) {
  for (float& value : before_.span()) value *= kept;
  return std::exchange(before_, {});
}

void Residual::Clear() {
  before_ = {};
  after_ = {};
}

Residual::Buffers Residual::Export(uint32_t fragment) const {
  Buffers buffers;
  if (!before_.empty())
    buffers.emplace_back(NameOf(kBefore, fragment), before_.span());
  if (!after_.empty())
    buffers.emplace_back(NameOf(kAfter, fragment), after_.span());
  return buffers;
}

bool Residual::IsResidual(absl::string_view name) {
  return absl::StartsWith(name, kBefore);
}

bool Residual::BelongsTo(uint32_t fragment, absl::string_view name) {
  return name == NameOf(kBefore, fragment) || name == NameOf(kAfter, fragment);
}

absl::Span<float> Residual::Import(uint32_t fragment, absl::string_view name,
                                   size_t elements) {
  PageBuffer& kept = name == NameOf(kBefore, fragment) ? before_ : after_;
  if (kept.size() != elements) kept = PageBuffer(elements);
  return kept.span();
}

}  // namespace diloco
