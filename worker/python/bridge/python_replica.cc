#include "worker/python/bridge/python_replica.h"

#include <algorithm>
#include <cmath>
#include <limits>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/model/training_cost.h"
#include "common/tensor/flat_math.h"
#include "common/tensor/half_math.h"
#include "common/tensor/scan.h"
#include "worker/python/bridge/waves.h"
#include "worker/sync/trainer.h"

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

std::vector<PythonReplica::Slice> PythonReplica::SlicesOf(
    ElementRange range) const {
  std::vector<Slice> slices;
  if (range.count == 0) return slices;
  auto tensor = std::ranges::partition_point(
      layout_.tensors, [range](const TensorSpec& t) {
        return t.offset + t.elements <= range.first;
      });
  for (; tensor != layout_.tensors.end() && tensor->offset < range.end();
       ++tensor) {
    const int64_t begin = std::max(range.first, tensor->offset);
    const int64_t end =
        std::min(range.end(), tensor->offset + tensor->elements);
    slices.push_back({&*tensor, begin, end - begin});
  }
  return slices;
}

PythonReplica::SlicesByRank PythonReplica::SlicesOf(
    const Division& range) const {
  SlicesByRank slices(client_.ranks);
  for (size_t rank = 0; rank < range.parts().size(); ++rank) {
    slices[rank] = SlicesOf(range.parts()[rank]);
  }
  return slices;
}

absl::Status PythonReplica::Transfer(nlohmann::json request,
                                     SlicesByRank slices, const Copy& fill,
                                     const Copy& drain) {
  const absl::Span<float> window = client_.link.window();
  request["flatten"] = client_.flatten;
  for (std::vector<Slice>& left : slices) std::ranges::reverse(left);
  while (!std::ranges::all_of(slices, &std::vector<Slice>::empty)) {
    std::vector<std::pair<Slice, absl::Span<float>>> own;
    nlohmann::json& lists = request["slices"] = nlohmann::json::array();
    for (int rank = 0; rank < client_.ranks; ++rank) {
      lists.push_back(nlohmann::json::array());
      std::vector<Slice>& left = slices[rank];
      for (int64_t at = 0; !left.empty() && at < std::ssize(window);) {
        Slice part = left.back();
        part.count = std::min(part.count, std::ssize(window) - at);
        lists.back().push_back({part.tensor->decl.name,
                                part.first - part.tensor->offset, at,
                                part.count});
        if (rank == client_.rank)
          own.emplace_back(part, window.subspan(at, part.count));
        at += part.count;
        left.back().first += part.count;
        left.back().count -= part.count;
        if (left.back().count == 0) left.pop_back();
      }
    }
    for (const auto& [slice, values] : own) {
      if (fill) fill(slice, values);
    }
    RETURN_IF_ERROR(client_.link.Send(request));
    RETURN_IF_ERROR(client_.link.Receive().status());
    for (const auto& [slice, values] : own) {
      if (drain) drain(slice, values);
    }
  }
  return absl::OkStatus();
}

absl::Status PythonReplica::Read(
    size_t buffer, SlicesByRank slices,
    const std::function<float*(const Slice&)>& place) {
  absl::Status status = client_.rank == 0 ? absl::OkStatus() : Overflow();
  const auto drain = [&](const Slice& slice, absl::Span<float> values) {
    if (CopyFinite(values.data(), slice.count, place(slice))) return;
    const int64_t bad = FindBeyond(values, std::numeric_limits<float>::max());
    status.Update(absl::InternalError(absl::StrCat(
        layout_.Describe(slice.first + bad), " is not finite (", values[bad],
        "), so the update was not sent; check the data and the learning "
        "rate")));
  };
  RETURN_IF_ERROR(Transfer({{"op", "read"}, {"buffer", kStateNames[buffer]}},
                           std::move(slices), nullptr, drain));
  return status;
}

absl::Status PythonReplica::ReadState(size_t buffer, const Division& range,
                                      absl::Span<float> own) {
  const auto place = [&](const Slice& slice) {
    return own.data() + (slice.first - range.own().first);
  };
  SlicesByRank slices = SlicesOf(range);
  float* padding = own.data();
  for (const Slice& slice : slices[client_.rank]) {
    std::fill(padding, place(slice), 0.0f);
    padding = place(slice) + slice.count;
  }
  std::fill(padding, own.end(), 0.0f);
  return Read(buffer, std::move(slices), place);
}

absl::Status PythonReplica::Send(nlohmann::json request, const Division& range,
                                 absl::Span<const float> own) {
  const auto fill = [&](const Slice& slice, absl::Span<float> window) {
    std::copy_n(&own[slice.first - range.own().first], slice.count,
                window.begin());
  };
  return Transfer(std::move(request), SlicesOf(range), fill, nullptr);
}

absl::Status PythonReplica::WriteState(size_t buffer, const Division& range,
                                       absl::Span<const float> own) {
  return Send({{"op", "write"}, {"buffer", kStateNames[buffer]}}, range, own);
}

absl::Status PythonReplica::Blend(const Division& range, float keep,
                                  absl::Span<const float> addend) {
  return Send({{"op", "write"}, {"keep", keep}}, range, addend);
}

absl::Status PythonReplica::ReadParameters(int64_t first,
                                           absl::Span<float> out) {
  return ReadParts(Division::OnRankZero({first, std::ssize(out)}, client_.rank),
                   out);
}

absl::Status PythonReplica::WriteParameters(int64_t first,
                                            absl::Span<const float> values) {
  return WriteParts(
      Division::OnRankZero({first, std::ssize(values)}, client_.rank), values);
}

absl::Status PythonReplica::ReadFlattened(
    absl::Span<const HiddenMatrix> matrices) {
  std::vector<const TensorSpec*> tensors;
  std::vector<Division> parts;
  std::vector<MatrixJob> jobs;
  for (const HiddenMatrix& matrix : matrices) {
    tensors.push_back(SlicesOf({matrix.first, 1})[0].tensor);
    parts.push_back(
        Division::Of(layout_.fragments[tensors.back()->decl.fragment],
                     client_.rank, client_.ranks)
            .Within({matrix.first, matrix.elements()}));
    const std::vector<ElementRange>& held = parts.back().parts();
    jobs.push_back({NewtonSchulzFlops(tensors.back()->decl),
                    static_cast<int>(std::ranges::max_element(
                                         held, {}, &ElementRange::count) -
                                     held.begin())});
  }
  const auto place = [&](const Slice& slice) {
    const HiddenMatrix& matrix = *std::ranges::lower_bound(
        matrices, slice.tensor->offset, {}, &HiddenMatrix::first);
    return matrix.update + (slice.first - matrix.first - matrix.before);
  };
  const auto add = [&](size_t matrix, SlicesByRank& slices) {
    for (int rank = 0; rank < client_.ranks; ++rank) {
      const ElementRange part = parts[matrix].parts()[rank];
      if (part.count > 0)
        slices[rank].push_back({tensors[matrix], part.first, part.count});
    }
  };
  SlicesByRank all(client_.ranks);
  for (size_t i = 0; i < matrices.size(); ++i) add(i, all);
  RETURN_IF_ERROR(Read(0, std::move(all), place));
  for (const HiddenMatrix& matrix : matrices) {
    const absl::Span<const float> anchor(matrix.anchor, matrix.held());
    const absl::Span<float> update(matrix.update, matrix.held());
    Difference(anchor, update, update);
    DiscountRounding(matrix.first + matrix.before, anchor, update);
  }
  const auto fill = [&](const Slice& slice, absl::Span<float> window) {
    std::copy_n(place(slice), slice.count, window.begin());
  };
  const auto drain = [&](const Slice& slice, absl::Span<float> window) {
    std::ranges::copy(window, place(slice));
  };
  for (const Wave& wave : PlanWaves(jobs, client_.ranks)) {
    SlicesByRank slices(client_.ranks);
    nlohmann::json roots;
    for (const auto& [matrix, root] : wave) {
      add(matrix, slices);
      roots[tensors[matrix]->decl.name] = root;
    }
    RETURN_IF_ERROR(Transfer({{"op", "put_update"}, {"roots", roots}}, slices,
                             fill, nullptr));
    RETURN_IF_ERROR(Transfer({{"op", "get_flattened"}, {"roots", roots}},
                             slices, nullptr, drain));
  }
  return absl::OkStatus();
}

absl::Status PythonReplica::Overflow() {
  MutexLock lock(&mu_);
  return overflow_;
}

void PythonReplica::CheckRange(int64_t first, absl::Span<const float> delta) {
  constexpr float kFp16Max = 65504;
  if (!client_.fp16_up) return;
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
  for (const auto& [tensor, begin, size] :
       SlicesOf({first, std::ssize(delta)})) {
    const int64_t at = begin - first;
    if (tensor->decl.tensor_class == TensorClass::kBuffer) {
      CheckRange(begin, delta.subspan(at, size));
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
  RETURN_IF_ERROR(Overflow());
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
