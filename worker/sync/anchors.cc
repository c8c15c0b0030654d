#include "worker/sync/anchors.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/tensor/flat_math.h"
#include "worker/sync/buffers.h"

namespace diloco {
namespace {

// Calls body(first, count) for each frame of a range, on all cores.
template <typename Body>
void ForFrames(int64_t elements, const Body& body) {
  ParallelFor(FrameCount(elements), [&](int64_t frame) {
    const int64_t first = frame * kFrameElements;
    body(first, std::min(kFrameElements, elements - first));
  });
}

}  // namespace

Anchors::Anchors(const Layout& layout, Parameters* local)
    : layout_(layout),
      local_(local),
      values_(layout.elements),
      taken_(layout.fragments.size()) {}

absl::Status Anchors::Check(uint32_t fragment) const {
  if (fragment < layout_.fragments.size()) return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("fragment ", fragment, " of ", layout_.fragments.size()));
}

absl::Status Anchors::Check(uint32_t fragment, size_t elements) const {
  RETURN_IF_ERROR(Check(fragment));
  if (elements == Of(fragment).size()) return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("fragment ", fragment, " has ", Of(fragment).size(),
                   " elements, the buffer ", elements));
}

absl::Span<float> Anchors::Of(uint32_t fragment) const {
  const FragmentSpec& spec = layout_.fragments[fragment];
  return values_.span().subspan(spec.first, spec.elements);
}

void Anchors::Set(int64_t first, absl::Span<const float> values) {
  ++revision_;
  std::copy(values.begin(), values.end(), values_.data() + first);
}

absl::Status Anchors::Load(uint32_t fragment, absl::Span<const float> values) {
  RETURN_IF_ERROR(Check(fragment, values.size()));
  Set(layout_.fragments[fragment].first, values);
  return local_->WriteParameters(layout_.fragments[fragment].first, values);
}

absl::Status Anchors::Restore(const Values& values) {
  return values.ForEachPiece([&](int64_t first, absl::Span<const float> piece) {
    Set(first, piece);
    return absl::OkStatus();
  });
}

absl::Status Anchors::Rewind(uint32_t fragment) {
  RETURN_IF_ERROR(Check(fragment));
  return local_->WriteParameters(layout_.fragments[fragment].first,
                                 Of(fragment));
}

absl::Status Anchors::Advance(uint32_t fragment,
                              absl::Span<const float> update) {
  RETURN_IF_ERROR(Check(fragment, update.size()));
  return Values(update).ForEachPiece(
      [&](int64_t at, absl::Span<const float> piece) -> absl::Status {
        const int64_t first = layout_.fragments[fragment].first + at;
        local_piece_.resize(piece.size());
        const absl::Span<float> local(local_piece_);
        RETURN_IF_ERROR(local_->ReadParameters(first, local));
        for (size_t i = 0; i < local.size(); ++i) local[i] -= piece[i];
        return local_->WriteParameters(first, local);
      });
}

absl::Status Anchors::Subtract(int64_t first, absl::Span<float> delta) const {
  RETURN_IF_ERROR(local_->ReadParameters(first, delta));
  const float* anchor = values_.data() + first;
  ForFrames(delta.size(), [=](size_t begin, size_t count) {
    for (size_t i = begin; i < begin + count; ++i) {
      delta[i] = anchor[i] - delta[i];
    }
  });
  local_->DiscountRounding(first, {anchor, delta.size()}, delta);
  return absl::OkStatus();
}

absl::StatusOr<Trainer::Ticket> Anchors::Take(uint32_t fragment, bool copy) {
  RETURN_IF_ERROR(Check(fragment));
  if (!taken_[fragment].empty()) {
    return absl::FailedPreconditionError(absl::StrCat(
        "fragment ", fragment, " is taken already and not yet encoded"));
  }
  if (!copy) return Trainer::Ticket{fragment, false};
  PageBuffer taken(Of(fragment).size());
  RETURN_IF_ERROR(Subtract(layout_.fragments[fragment].first, taken.span()));
  taken_[fragment] = std::move(taken);
  return Trainer::Ticket{fragment};
}

absl::Status Anchors::Encode(Trainer::Ticket ticket, PartWriter& writer) {
  RETURN_IF_ERROR(Check(ticket.fragment));
  if (!ticket.copied) {
    const FragmentSpec& spec = layout_.fragments[ticket.fragment];
    const Values delta(spec.elements, [&](int64_t at, absl::Span<float> out) {
      return Subtract(spec.first + at, out);
    });
    return delta.ForEachPiece([&](int64_t, absl::Span<const float> piece) {
      return writer.Append(piece);
    });
  }
  const PageBuffer delta = std::move(taken_[ticket.fragment]);
  if (delta.empty()) {
    return absl::FailedPreconditionError(
        absl::StrCat("fragment ", ticket.fragment, " is not taken"));
  }
  return writer.Append(delta.span());
}

absl::Status Anchors::Follow(uint32_t fragment, int64_t first,
                             absl::Span<const float> change,
                             Trainer::MergeMode mode, float mix) {
  const absl::Span<const float> anchor = values().subspan(first, change.size());
  if (mode == Trainer::MergeMode::kMix && mix == 0) {
    return local_->WriteParameters(first, anchor);
  }
  local_piece_.resize(change.size());
  const absl::Span<float> local(local_piece_);
  RETURN_IF_ERROR(local_->ReadParameters(first, local));
  if (mode == Trainer::MergeMode::kMix) {
    MixInto(mix, anchor, local);
  } else {
    const size_t trained =
        std::max<int64_t>(0, FirstBufferElement(layout_, fragment) - first);
    AddInto(change.subspan(0, trained), local.subspan(0, trained));
  }
  return local_->WriteParameters(first, local);
}

absl::Status Anchors::Merge(uint32_t fragment, const PartReader& change,
                            Trainer::MergeMode mode, float mix) {
  const PartHeader& header = change.header();
  RETURN_IF_ERROR(Check(fragment, header.elements));
  if (header.fragment != fragment || header.first_element != 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("update blob of fragment ", header.fragment,
                     " from element ", header.first_element,
                     ", expected fragment ", fragment, " from element 0"));
  }
  RETURN_IF_ERROR(change.Verify());
  ++revision_;
  return change.values().ForEachPiece(
      [&](int64_t at, absl::Span<const float> piece) {
        const int64_t first = layout_.fragments[fragment].first + at;
        ForFrames(piece.size(), [&](size_t begin, size_t count) {
          AddInto(piece.subspan(begin, count),
                  values_.span().subspan(first + begin, count));
        });
        return Follow(fragment, first, piece, mode, mix);
      });
}

absl::Status Anchors::Adopt(uint32_t fragment, const Values& values,
                            Trainer::MergeMode mode, float mix) {
  RETURN_IF_ERROR(Check(fragment, values.size()));
  std::vector<float> change;
  return values.ForEachPiece([&](int64_t at, absl::Span<const float> piece) {
    const int64_t first = layout_.fragments[fragment].first + at;
    const float* anchor = values_.data() + first;
    change.resize(piece.size());
    for (size_t i = 0; i < piece.size(); ++i) change[i] = piece[i] - anchor[i];
    Set(first, piece);
    return Follow(fragment, first, change, mode, mix);
  });
}

Digest Anchors::AnchorDigest(uint32_t fragment) const {
  DILOCO_CHECK(fragment < layout_.fragments.size()) << fragment;
  return DigestOfValues(Of(fragment));
}

absl::Status Anchors::ReadAnchor(uint32_t fragment,
                                 absl::Span<float> out) const {
  RETURN_IF_ERROR(Check(fragment, out.size()));
  std::copy_n(Of(fragment).begin(), out.size(), out.begin());
  return absl::OkStatus();
}

absl::Status Anchors::ReadLocal(uint32_t fragment,
                                absl::Span<float> out) const {
  RETURN_IF_ERROR(Check(fragment, out.size()));
  return local_->ReadParameters(layout_.fragments[fragment].first, out);
}

}  // namespace diloco
