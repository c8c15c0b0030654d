#include "worker/python/bridge/python_replica.h"

#include <algorithm>
#include <cmath>
#include <limits>

#include "absl/strings/str_cat.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/tensor/flat_math.h"
#include "common/tensor/half_math.h"
#include "common/tensor/scan.h"

namespace diloco {
namespace {

// Returns whether all values are finite.
bool CopyFinite(const float* __restrict from, int64_t count,
                float* __restrict to) {
  int bad = 0;
  for (int64_t i = 0; i < count; ++i) {
    to[i] = from[i];
    bad |= !(std::abs(from[i]) <= std::numeric_limits<float>::max());
  }
  return bad == 0;
}

template <auto kNarrow, auto kWiden>
void SubtractRoundingError(const float* anchor, absl::Span<float> delta) {
  for (size_t i = 0; i < delta.size(); ++i) {
    delta[i] -= anchor[i] - kWiden(kNarrow(anchor[i]));
  }
}

}  // namespace

std::vector<PythonReplica::Slice> PythonReplica::SlicesOf(int64_t first,
                                                          int64_t count) const {
  std::vector<Slice> slices;
  auto tensor = std::partition_point(
      layout_.tensors.begin(), layout_.tensors.end(),
      [first](const TensorSpec& t) { return t.offset + t.elements <= first; });
  for (; tensor != layout_.tensors.end() && tensor->offset < first + count;
       ++tensor) {
    const int64_t begin = std::max(first, tensor->offset);
    const int64_t end =
        std::min(first + count, tensor->offset + tensor->elements);
    slices.push_back({&*tensor, begin - first, end - begin});
  }
  return slices;
}

absl::Status PythonReplica::Transfer(const char* op, int64_t first,
                                     int64_t count) {
  nlohmann::json slices = nlohmann::json::array();
  for (const auto& [tensor, at, size] : SlicesOf(first, count)) {
    slices.push_back(
        {tensor->decl.name, first + at - tensor->offset, at, size});
  }
  RETURN_IF_ERROR(client_.link.Send(
      {{"op", op}, {"slices", slices}, {"flatten", client_.flatten}}));
  return client_.link.Receive().status();
}

absl::Status PythonReplica::ReadParameters(int64_t first,
                                           absl::Span<float> out) {
  fp16_up_ = codec_up_ == Codec::kFp16;
  const absl::Span<const float> window = client_.link.window();
  while (!out.empty()) {
    const int64_t count = std::min(std::ssize(out), std::ssize(window));
    RETURN_IF_ERROR(Transfer("read", first, count));
    float* padding = out.data();
    for (const auto& [tensor, at, size] : SlicesOf(first, count)) {
      std::fill(padding, &out[at], 0.0f);
      padding = &out[at] + size;
      if (CopyFinite(&window[at], size, &out[at])) continue;
      const int64_t bad =
          FindBeyond(out.subspan(at, size), std::numeric_limits<float>::max());
      return absl::InternalError(absl::StrCat(
          layout_.Describe(first + at + bad), " is not finite (", out[at + bad],
          "), so the update was not sent; check the data and the learning "
          "rate"));
    }
    std::fill(padding, out.data() + count, 0.0f);
    first += count;
    out.remove_prefix(count);
  }
  return absl::OkStatus();
}

absl::Status PythonReplica::WriteParameters(int64_t first,
                                            absl::Span<const float> values) {
  const absl::Span<float> window = client_.link.window();
  while (!values.empty()) {
    const int64_t count = std::min(std::ssize(values), std::ssize(window));
    std::copy_n(values.begin(), count, window.begin());
    RETURN_IF_ERROR(Transfer("write", first, count));
    first += count;
    values.remove_prefix(count);
  }
  return absl::OkStatus();
}

absl::Status PythonReplica::ReadFlattened(
    absl::Span<const HiddenMatrix> matrices) {
  for (const HiddenMatrix& matrix : matrices) {
    const absl::Span<const float> anchor(matrix.anchor, matrix.elements());
    const absl::Span<float> update(matrix.update, matrix.elements());
    RETURN_IF_ERROR(ReadParameters(matrix.first, update));
    Difference(anchor, update, update);
    DiscountRounding(matrix.first, anchor, update);
    RETURN_IF_ERROR(Flatten(matrix.first, update));
  }
  return absl::OkStatus();
}

absl::Status PythonReplica::Flatten(int64_t first, absl::Span<float> update) {
  const absl::Span<float> window = client_.link.window();
  const size_t size = window.size();
  for (size_t at = 0; at < update.size(); at += size) {
    const absl::Span<float> piece = update.subspan(at, size);
    std::ranges::copy(piece, window.begin());
    RETURN_IF_ERROR(Transfer("put_update", first + at, piece.size()));
  }
  for (size_t at = 0; at < update.size(); at += size) {
    const absl::Span<float> piece = update.subspan(at, size);
    RETURN_IF_ERROR(Transfer("get_flattened", first + at, piece.size()));
    std::copy_n(window.begin(), piece.size(), piece.begin());
  }
  return absl::OkStatus();
}

void PythonReplica::CheckRange(int64_t first, absl::Span<const float> delta) {
  constexpr float kFp16Max = 65504;
  if (!fp16_up_) return;
  const auto bad = std::ranges::find_if(
      delta, [](float change) { return std::abs(change) > kFp16Max; });
  MutexLock lock(&mu_);
  if (bad == delta.end()) {
    overflowed_.erase(first);
    return;
  }
  // Once may be a spike, or the round before a change of codec.
  if (overflowed_.insert(first).second) return;
  overflow_ = absl::InternalError(
      absl::StrCat(layout_.Describe(first + (bad - delta.begin())),
                   " has changed by ", -*bad,
                   " in one round, which overflows fp16; normalise the model's "
                   "inputs, or set sync.up and sync.down to fp32"));
}

void PythonReplica::DiscountRounding(int64_t first,
                                     absl::Span<const float> anchor,
                                     absl::Span<float> delta) {
  for (const auto& [tensor, at, size] : SlicesOf(first, std::ssize(delta))) {
    if (tensor->decl.tensor_class == TensorClass::kBuffer) {
      CheckRange(first + at, delta.subspan(at, size));
    }
    const std::string& dtype = client_.dtypes.at(tensor->decl.name);
    if (dtype == "torch.bfloat16") {
      SubtractRoundingError<half_math::Bf16FromFloat, half_math::FloatFromBf16>(
          &anchor[at], delta.subspan(at, size));
    } else if (dtype == "torch.float16") {
      SubtractRoundingError<half_math::Fp16FromFloat, half_math::FloatFromFp16>(
          &anchor[at], delta.subspan(at, size));
    }
  }
}

absl::StatusOr<StepResult> PythonReplica::Step(const Batch& batch, double) {
  {
    MutexLock lock(&mu_);
    RETURN_IF_ERROR(overflow_);
  }
  // In a run of named tensors, a window is one token.
  RETURN_IF_ERROR(
      client_.link.Send({{"op", "step"},
                         {"progress", std::min(1.0, batch.progress)},
                         {"position", batch.position},
                         {"tokens", batch.windows}}));
  ASSIGN_OR_RETURN(const nlohmann::json reply, client_.link.Receive());
  client_.forward_figures(reply);
  if (reply.contains("leave")) {
    client_.in_loop = false;
    RequestShutdown();
    return absl::CancelledError("the training loop has ended");
  }
  ++steps_;
  StepResult result;
  result.skipped = reply.at("loss").is_null();
  result.loss = result.skipped ? std::nan("") : reply.at("loss").get<double>();
  result.tokens = reply.at("tokens").get<uint64_t>();
  result.own_windows = result.tokens;
  result.own_lr = reply.at("lr").get<double>();
  return result;
}

}  // namespace diloco
