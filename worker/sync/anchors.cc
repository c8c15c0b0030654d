#include "worker/sync/anchors.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "common/tensor/flat_math.h"

namespace diloco {

Anchors::Anchors(const Layout& layout, Parameters* local)
    : layout_(layout),
      local_(local),
      values_(layout.elements),
      change_frame_(std::min(kFrameElements, layout.elements)),
      local_frame_(change_frame_.size()),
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

void Anchors::Restore(int64_t first, absl::Span<const float> values) {
  ++revision_;
  std::copy(values.begin(), values.end(), values_.data() + first);
}

absl::Status Anchors::Load(uint32_t fragment, absl::Span<const float> values) {
  RETURN_IF_ERROR(Check(fragment, values.size()));
  Restore(layout_.fragments[fragment].first, values);
  return local_->WriteParameters(layout_.fragments[fragment].first, values);
}

absl::StatusOr<Trainer::Ticket> Anchors::Take(uint32_t fragment) {
  RETURN_IF_ERROR(Check(fragment));
  if (!taken_[fragment].empty()) {
    return absl::FailedPreconditionError(absl::StrCat(
        "fragment ", fragment, " is taken already and not yet encoded"));
  }
  const absl::Span<const float> anchor = Of(fragment);
  PageBuffer taken(anchor.size());
  const absl::Span<float> delta = taken.span();
  RETURN_IF_ERROR(ReadLocal(fragment, delta));
  for (size_t i = 0; i < delta.size(); ++i) delta[i] = anchor[i] - delta[i];
  taken_[fragment] = std::move(taken);
  return Trainer::Ticket{fragment};
}

absl::Status Anchors::Encode(Trainer::Ticket ticket, PartWriter& writer) {
  RETURN_IF_ERROR(Check(ticket.fragment));
  const PageBuffer delta = std::move(taken_[ticket.fragment]);
  if (delta.empty()) {
    return absl::FailedPreconditionError(
        absl::StrCat("fragment ", ticket.fragment, " is not taken"));
  }
  for (size_t at = 0; at < delta.size(); at += kFrameElements) {
    RETURN_IF_ERROR(writer.Append(delta.span().subspan(at, kFrameElements)));
  }
  return absl::OkStatus();
}

absl::Status Anchors::Follow(int64_t first, absl::Span<const float> change,
                             Trainer::MergeMode mode, float mix) {
  const absl::Span<const float> anchor = values().subspan(first, change.size());
  if (mode == Trainer::MergeMode::kMix && mix == 0) {
    return local_->WriteParameters(first, anchor);
  }
  const absl::Span<float> local(local_frame_.data(), change.size());
  RETURN_IF_ERROR(local_->ReadParameters(first, local));
  if (mode == Trainer::MergeMode::kMix) {
    MixInto(mix, anchor, local);
  } else {
    AddInto(change, local);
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
  for (int64_t i = 0; i < change.frames(); ++i) {
    RETURN_IF_ERROR(change.ReadFrame(
        i, absl::MakeSpan(change_frame_.data(), change.FrameElements(i))));
  }
  ++revision_;
  for (int64_t i = 0; i < change.frames(); ++i) {
    const absl::Span<float> frame(change_frame_.data(),
                                  change.FrameElements(i));
    const int64_t first =
        layout_.fragments[fragment].first + i * kFrameElements;
    RETURN_IF_ERROR(change.ReadFrame(i, frame));
    AddInto(frame, values_.span().subspan(first, frame.size()));
    RETURN_IF_ERROR(Follow(first, frame, mode, mix));
  }
  return absl::OkStatus();
}

absl::Status Anchors::Adopt(uint32_t fragment, absl::Span<const float> values,
                            Trainer::MergeMode mode, float mix) {
  RETURN_IF_ERROR(Check(fragment, values.size()));
  for (size_t at = 0; at < values.size(); at += kFrameElements) {
    const absl::Span<const float> frame = values.subspan(at, kFrameElements);
    const int64_t first = layout_.fragments[fragment].first + at;
    const float* anchor = values_.data() + first;
    for (size_t i = 0; i < frame.size(); ++i) {
      change_frame_[i] = frame[i] - anchor[i];
    }
    Restore(first, frame);
    RETURN_IF_ERROR(
        Follow(first, {change_frame_.data(), frame.size()}, mode, mix));
  }
  return absl::OkStatus();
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
