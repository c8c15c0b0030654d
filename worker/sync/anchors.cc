#include "worker/sync/anchors.h"

#ifdef __SSE__
#include <xmmintrin.h>
#endif

#include <algorithm>
#include <array>
#include <functional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/tensor/flat_math.h"
#include "worker/sync/buffers.h"

namespace diloco {
namespace {

// A read takes no further matrix once it has 2 GiB of pinned memory.
constexpr int64_t kMostElementsAtOnce = int64_t{1} << 29;

// Calls body(first, count) for each frame of a range, on all cores.
template <typename Body>
void ForFrames(int64_t elements, const Body& body) {
  ParallelFor(FrameCount(elements), [&](int64_t frame) {
    const int64_t first = frame * kFrameElements;
    body(first, std::min(kFrameElements, elements - first));
  });
}

// Decodes a verified frame and adds it to `sums`, a little at a time, so that
// then(first, decoded) finds both in the first-level cache.
template <typename Then>
void AddFrame(const PartReader& reader, int64_t frame, absl::Span<float> sums,
              const Then& then) {
  std::array<float, 2048> tile;
  for (size_t at = 0; at < sums.size(); at += tile.size()) {
    const absl::Span<float> part = sums.subspan(at, tile.size());
    const absl::Span<float> decoded(tile.data(), part.size());
    DecodeRange(reader.header().codec, reader.FrameBytes(frame), sums.size(),
                at, decoded);
    AddInto(decoded, part);
    then(at, decoded);
  }
}

// Ordinary stores would first read the old values into the cache.
void CopyPastCache(absl::Span<const float> from, float* to) {
  size_t done = 0;
#ifdef __SSE__
  if (reinterpret_cast<uintptr_t>(to) % sizeof(__m128) == 0) {
    for (; done + 4 <= from.size(); done += 4) {
      _mm_stream_ps(to + done, _mm_loadu_ps(from.data() + done));
    }
    _mm_sfence();
  }
#endif
  std::copy(from.begin() + done, from.end(), to + done);
}

// Addresses consecutive parts of a range by their position in it.
class JoinedParts {
 public:
  explicit JoinedParts(std::vector<absl::Span<float>> parts)
      : parts_(std::move(parts)) {
    for (const absl::Span<float> part : parts_) {
      begins_.push_back(begins_.back() + part.size());
    }
  }

  size_t size() const { return begins_.back(); }
  // Returns at most `count` values from `at` on, up to the end of their part.
  absl::Span<float> At(size_t at, size_t count) const {
    const auto part = std::upper_bound(begins_.begin(), begins_.end(), at) -
                      begins_.begin() - 1;
    return parts_[part].subspan(at - begins_[part], count);
  }

 private:
  const std::vector<absl::Span<float>> parts_;
  std::vector<size_t> begins_ = {0};
};

bool KeepsLocal(Anchors::MergeMode mode, float mix) {
  return mode != Anchors::MergeMode::kMix || mix != 0;
}

// Moves `local` by as much as mixing would move `taken`.
void MixTaken(float mix, absl::Span<const float> anchor,
              absl::Span<const float> taken, absl::Span<float> local) {
  std::array<float, 2048> tile;
  for (size_t at = 0; at < local.size(); at += tile.size()) {
    const absl::Span<float> part = local.subspan(at, tile.size());
    const absl::Span<float> move(tile.data(), part.size());
    Difference(anchor.subspan(at, part.size()), taken.subspan(at, part.size()),
               move);
    if (mix != 0) {
      for (float& value : move) value *= 1 - mix;
    }
    AddInto(move, part);
  }
}

}  // namespace

Anchors::Anchors(const Layout& layout, Parameters* local)
    : layout_(layout),
      local_(local),
      values_(layout.elements),
      pinned_(local->Pin(values_.span())),
      staging_(layout, local),
      taken_(layout.fragments.size()),
      kept_(layout.fragments.size()) {}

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

absl::Status Anchors::Check(uint32_t fragment, const PartReader& change) const {
  const PartHeader& header = change.header();
  RETURN_IF_ERROR(Check(fragment, header.elements));
  if (header.fragment != fragment || header.first_element != 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("update blob of fragment ", header.fragment,
                     " from element ", header.first_element,
                     ", expected fragment ", fragment, " from element 0"));
  }
  return change.Verify();
}

absl::Status Anchors::Check(uint32_t fragment, MergeMode mode) const {
  if (mode != MergeMode::kMixTaken || kept_[fragment] != nullptr) {
    return absl::OkStatus();
  }
  return absl::FailedPreconditionError(
      absl::StrCat("the values of fragment ", fragment, " were not kept"));
}

absl::Span<float> Anchors::Of(uint32_t fragment) const {
  const FragmentSpec& spec = layout_.fragments[fragment];
  return values_.span().subspan(spec.first, spec.elements);
}

absl::Span<float> Anchors::Piece(size_t count) {
  if (piece_.values.size() < count) {
    piece_.pinned.reset();
    piece_.values = PageBuffer(count);
    piece_.pinned = local_->Pin(piece_.values.span());
  }
  return piece_.values.span().first(count);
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
        const absl::Span<float> addend = Piece(piece.size());
        std::ranges::transform(piece, addend.begin(), std::negate());
        return local_->Blend(first, 1, addend);
      });
}

void Anchors::Subtract(int64_t first, absl::Span<const float> local,
                       absl::Span<float> delta) const {
  const absl::Span<const float> anchor = values().subspan(first, delta.size());
  ForFrames(delta.size(), [=](size_t begin, size_t count) {
    Difference(anchor.subspan(begin, count), local.subspan(begin, count),
               delta.subspan(begin, count));
  });
  local_->DiscountRounding(first, anchor, delta);
}

absl::Status Anchors::ReadDelta(int64_t first, absl::Span<float> delta) const {
  if (delta.empty()) return absl::OkStatus();
  RETURN_IF_ERROR(local_->ReadParameters(first, delta));
  Subtract(first, delta, delta);
  return absl::OkStatus();
}

absl::Status Anchors::ReadUpdate(int64_t first, absl::Span<float> update,
                                 bool flatten) const {
  if (!flatten) return ReadDelta(first, update);
  std::vector<HiddenMatrix> matrices;
  int64_t done = 0;
  for (const TensorSpec& tensor : layout_.tensors) {
    const int64_t at = tensor.offset - first;
    if (at < 0 || at >= std::ssize(update) || !local_->IsHiddenMatrix(tensor)) {
      continue;
    }
    RETURN_IF_ERROR(ReadDelta(first + done, update.subspan(done, at - done)));
    const int64_t rows = tensor.decl.shape[0];
    matrices.push_back({tensor.offset, rows, tensor.elements / rows,
                        &values()[tensor.offset], &update[at]});
    done = at + tensor.elements;
  }
  RETURN_IF_ERROR(ReadDelta(first + done, update.subspan(done)));
  return matrices.empty() ? absl::OkStatus() : local_->ReadFlattened(matrices);
}

int64_t Anchors::EndOfRead(int64_t first, int64_t end, bool flatten) const {
  int64_t stop = std::min(end, first + FramesAtOnce() * kFrameElements);
  if (!flatten) return stop;
  int wanted = local_->MatricesAtOnce();
  for (const TensorSpec& tensor : layout_.tensors) {
    if (tensor.offset < first || !local_->IsHiddenMatrix(tensor)) continue;
    // A matrix that is still wanted is added if only padding precedes it.
    const bool more = wanted-- > 0 && stop - first < kMostElementsAtOnce;
    const int64_t reach = more ? stop + kAlignElements : stop;
    if (tensor.offset >= std::min(reach, end)) break;
    stop = std::max(stop, tensor.offset + tensor.elements);
  }
  return stop;
}

absl::Status Anchors::CopyLocal(int64_t first, absl::Span<float> out) const {
  const JoinedParts local(local_->InPlace(first, std::ssize(out)));
  if (local.size() == 0) return local_->ReadParameters(first, out);
  ForFrames(out.size(), [&](size_t begin, size_t count) {
    for (size_t at = begin; at < begin + count;) {
      const absl::Span<const float> part = local.At(at, begin + count - at);
      CopyPastCache(part, &out[at]);
      at += part.size();
    }
  });
  return absl::OkStatus();
}

absl::StatusOr<Anchors::Ticket> Anchors::Take(uint32_t fragment,
                                              TakeOptions options) {
  RETURN_IF_ERROR(Check(fragment));
  if (taken_[fragment] != nullptr) {
    return absl::FailedPreconditionError(absl::StrCat(
        "fragment ", fragment, " is taken already and not yet encoded"));
  }
  const FragmentSpec& spec = layout_.fragments[fragment];
  kept_[fragment].reset();
  std::shared_ptr<StagingPool::Buffer> buffer;
  if (options.keep || (options.copy && !options.flatten)) {
    buffer = staging_.Acquire();
    RETURN_IF_ERROR(
        CopyLocal(spec.first, buffer->values.span().first(spec.elements)));
    if (options.keep) kept_[fragment] = buffer;
  }
  if (options.copy && options.flatten) {
    buffer = staging_.Acquire();
    RETURN_IF_ERROR(ReadUpdate(
        spec.first, buffer->values.span().first(spec.elements), true));
  }
  if (options.copy) taken_[fragment] = std::move(buffer);
  return Ticket{fragment, options};
}

absl::Status Anchors::EncodeLocal(const FragmentSpec& spec, bool flatten,
                                  PartWriter& writer) {
  const int64_t end = spec.first + spec.elements;
  std::vector<int64_t> counts;
  for (int64_t at = spec.first; at < end; at += counts.back()) {
    counts.push_back(EndOfRead(at, end, flatten) - at);
  }
  // The writer takes whole frames, so the rest of a read waits for the next.
  const absl::Span<float> piece =
      Piece(std::min(spec.elements, std::ranges::max(counts) + kFrameElements));
  int64_t first = spec.first, held = 0;
  for (const int64_t count : counts) {
    RETURN_IF_ERROR(ReadUpdate(first, piece.subspan(held, count), flatten));
    first += count;
    const int64_t filled = held + count;
    held = first < end ? filled % kFrameElements : 0;
    RETURN_IF_ERROR(writer.Append(piece.first(filled - held)));
    std::copy_n(piece.begin() + (filled - held), held, piece.begin());
  }
  return absl::OkStatus();
}

absl::Status Anchors::Encode(Ticket ticket, PartWriter& writer) {
  RETURN_IF_ERROR(Check(ticket.fragment));
  const FragmentSpec& spec = layout_.fragments[ticket.fragment];
  if (!ticket.options.copy) {
    return EncodeLocal(spec, ticket.options.flatten, writer);
  }
  const std::shared_ptr<StagingPool::Buffer> buffer =
      std::move(taken_[ticket.fragment]);
  if (buffer == nullptr) {
    return absl::FailedPreconditionError(
        absl::StrCat("fragment ", ticket.fragment, " is not taken"));
  }
  const absl::Span<float> taken = buffer->values.span().first(spec.elements);
  if (ticket.options.flatten) return writer.Append(taken);
  const Values update(spec.elements, [&](int64_t at, absl::Span<float> delta) {
    Subtract(spec.first + at, taken.subspan(at, delta.size()), delta);
    return absl::OkStatus();
  });
  return update.ForEachPiece([&](int64_t, absl::Span<const float> piece) {
    return writer.Append(piece);
  });
}

template <typename Move>
absl::Status Anchors::MovePiece(uint32_t fragment, int64_t first, size_t count,
                                MergeMode mode, float mix, const Move& move) {
  ++revision_;
  const absl::Span<const float> anchor = values().subspan(first, count);
  std::vector<absl::Span<float>> parts =
      local_->InPlace(first, static_cast<int64_t>(count));
  const bool copied = parts.empty();
  if (copied && !KeepsLocal(mode, mix)) {
    ForFrames(count, [&](size_t begin, size_t size) {
      move(begin, size, [](size_t, absl::Span<const float>) {});
    });
    return local_->WriteParameters(first, anchor);
  }
  // Such parameters stay where they are. The merge is computed for parameters
  // of -0, which changes no sum, and they are then blended with the result.
  if (copied) parts = {Piece(count)};
  const int64_t trained = FirstBufferElement(layout_, fragment) - first;
  const int64_t in_fragment = first - layout_.fragments[fragment].first;
  const auto follow = [&](size_t at, absl::Span<const float> change,
                          absl::Span<float> local) {
    // A buffer is a statistic, to which no difference may be added.
    const size_t moved =
        mode == MergeMode::kMix
            ? 0
            : std::clamp<int64_t>(trained - static_cast<int64_t>(at), 0,
                                  std::ssize(change));
    if (mode == MergeMode::kCarry) {
      return AddInto(change.first(moved), local.first(moved));
    }
    if (moved > 0) {
      MixTaken(mix, anchor.subspan(at, moved),
               kept_[fragment]->values.span().subspan(in_fragment + at, moved),
               local.first(moved));
    }
    MixInto(mix, anchor.subspan(at + moved, change.size() - moved),
            local.subspan(moved));
  };
  const JoinedParts locals(std::move(parts));
  DILOCO_CHECK(locals.size() == count) << locals.size() << " of " << count;
  ForFrames(count, [&](size_t begin, size_t size) {
    move(begin, size, [&](size_t in_frame, absl::Span<const float> change) {
      for (size_t done = 0; done < change.size();) {
        const size_t at = begin + in_frame + done;
        const absl::Span<float> local = locals.At(at, change.size() - done);
        if (copied) std::ranges::fill(local, -0.0f);
        follow(at, change.subspan(done, local.size()), local);
        done += local.size();
      }
    });
  });
  if (!copied) return absl::OkStatus();
  const auto blend = [&](size_t begin, size_t end, float keep) {
    if (begin == end) return absl::OkStatus();
    const absl::Span<const float> addend = locals.At(begin, end - begin);
    const int64_t at = first + static_cast<int64_t>(begin);
    return keep == 0 ? local_->WriteParameters(at, addend)
                     : local_->Blend(at, keep, addend);
  };
  const size_t added =
      mode == MergeMode::kMix ? 0
      : mode == MergeMode::kCarry
          ? count
          : std::clamp<int64_t>(trained, 0, std::ssize(anchor));
  RETURN_IF_ERROR(blend(0, added, 1));
  return blend(added, count, mix);
}

absl::Status Anchors::Merge(uint32_t fragment, const PartReader& change,
                            MergeMode mode, float mix) {
  RETURN_IF_ERROR(Check(fragment, change));
  RETURN_IF_ERROR(Check(fragment, mode));
  const absl::Span<float> all = Of(fragment);
  // Only a copy must fit the cache, and each piece waits for its slowest
  // thread.
  const bool copied =
      local_->InPlace(layout_.fragments[fragment].first, std::ssize(all))
          .empty();
  const size_t stride = copied ? FramesAtOnce() * kFrameElements : all.size();
  for (size_t at = 0; at < all.size(); at += stride) {
    const auto add = [&](size_t begin, size_t count, const auto& follow) {
      AddFrame(change, (at + begin) / kFrameElements,
               all.subspan(at + begin, count), follow);
    };
    RETURN_IF_ERROR(MovePiece(fragment, layout_.fragments[fragment].first + at,
                              std::min(stride, all.size() - at), mode, mix,
                              add));
  }
  if (mix < 1) kept_[fragment].reset();
  return absl::OkStatus();
}

absl::StatusOr<Digest> Anchors::DigestAfter(uint32_t fragment,
                                            const PartReader& change) const {
  RETURN_IF_ERROR(Check(fragment, change));
  const absl::Span<const float> all = Of(fragment);
  const PageBuffer run(std::min(all.size(), kDigestRunBytes / sizeof(float)));
  BlockDigester digester;
  for (size_t at = 0; at < all.size(); at += run.size()) {
    const absl::Span<float> sums = run.span().subspan(0, all.size() - at);
    ForFrames(sums.size(), [&](size_t begin, size_t count) {
      std::copy_n(&all[at + begin], count, &sums[begin]);
      AddFrame(change, (at + begin) / kFrameElements,
               sums.subspan(begin, count),
               [](size_t, absl::Span<const float>) {});
    });
    digester.Update({reinterpret_cast<const char*>(sums.data()),
                     sums.size() * sizeof(float)});
  }
  return digester.Finish();
}

absl::Status Anchors::Adopt(uint32_t fragment, const Values& values,
                            MergeMode mode, float mix) {
  RETURN_IF_ERROR(Check(fragment, values.size()));
  RETURN_IF_ERROR(Check(fragment, mode));
  const auto adopt = [&](int64_t at, absl::Span<const float> piece) {
    const int64_t first = layout_.fragments[fragment].first + at;
    change_piece_.resize(piece.size());
    const auto replace = [&](size_t begin, size_t count, const auto& follow) {
      const absl::Span<float> anchor =
          values_.span().subspan(first + begin, count);
      const absl::Span<float> change(&change_piece_[begin], count);
      Difference(piece.subspan(begin, count), anchor, change);
      std::copy_n(&piece[begin], count, anchor.begin());
      follow(0, change);
    };
    return MovePiece(fragment, first, piece.size(), mode, mix, replace);
  };
  RETURN_IF_ERROR(values.ForEachPiece(adopt));
  if (mix < 1) kept_[fragment].reset();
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
