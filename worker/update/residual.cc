#include "worker/update/residual.h"

#include <algorithm>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"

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
  after_.clear();
  if (!wanted && std::all_of(before_.begin(), before_.end(),
                             [](float value) { return value == 0; })) {
    before_.clear();
    return encoding;
  }
  if (before_.size() != elements) before_.assign(elements, 0.0f);
  after_.assign(elements, 0.0f);
  encoding.residual = before_;
  if (wanted) encoding.error = absl::MakeSpan(after_);
  return encoding;
}

void Residual::Accepted() {
  if (!pending()) return;
  before_ = std::move(after_);
  after_.clear();
}

void Residual::NotCounted() { after_.clear(); }

void Residual::Lost() {
  if (pending()) Clear();
}

void Residual::DropFrom(size_t first) {
  if (first < before_.size()) {
    std::fill_n(&before_[first], before_.size() - first, 0.0f);
  }
}

std::vector<float> Residual::Release(float kept) {
  for (float& value : before_) value *= kept;
  return std::exchange(before_, {});
}

void Residual::Clear() {
  before_.clear();
  after_.clear();
}

void Residual::Export(uint32_t fragment,
                      std::vector<NamedBuffer>* buffers) const {
  if (!before_.empty()) {
    buffers->push_back({NameOf(kBefore, fragment), before_});
  }
  if (!after_.empty()) buffers->push_back({NameOf(kAfter, fragment), after_});
}

bool Residual::IsResidual(absl::string_view name) {
  return absl::StartsWith(name, kBefore);
}

absl::StatusOr<bool> Residual::Import(uint32_t fragment,
                                      const NamedBuffer& buffer) {
  const bool before = buffer.first == NameOf(kBefore, fragment);
  if (!before && buffer.first != NameOf(kAfter, fragment)) return false;
  ASSIGN_OR_RETURN((before ? before_ : after_), buffer.second.ToVector());
  return true;
}

}  // namespace diloco
