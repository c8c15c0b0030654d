#include "worker/sync/anchors.h"

#ifdef __SSE__
#include <xmmintrin.h>
#endif

#include <algorithm>
#include <array>
#include <functional>
#include <optional>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"
#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/tensor/flat_math.h"
#include "worker/sync/buffers.h"
#include "worker/sync/kept_progress.h"

namespace diloco {
namespace {

// The ranks of an island must agree on a piece, whatever their cores.
constexpr int64_t kIslandPieceFrames = 16;
constexpr char kKeptPrefix[] = "submitted.";

static_assert(kFrameElements * sizeof(float) == kDigestBlockBytes,
              "ranks hash their frames as blocks of the fragment's digest");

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

absl::string_view BytesOf(absl::Span<const float> values) {
  return {reinterpret_cast<const char*>(values.data()),
          values.size() * sizeof(float)};
}

// Fresh pages would cost half as much as hashing them, and all parts of a sync
// may be hashed at once. The process therefore shares a few lasting buffers.
struct HashBuffer {
  static HashBuffer& For(uint32_t fragment) {
    static auto* const all =
        new std::vector<HashBuffer>(std::min(ParallelThreads(), 4));
    return (*all)[fragment % all->size()];
  }

  Mutex mu;
  PageBuffer run ABSL_GUARDED_BY(mu);
};

}  // namespace

bool IsFragmentBuffer(absl::string_view name) {
  return Residual::IsResidual(name) || absl::StartsWith(name, kKeptPrefix);
}

bool IsBufferOf(uint32_t fragment, absl::string_view name) {
  return Residual::BelongsTo(fragment, name) ||
         name == absl::StrCat(kKeptPrefix, fragment);
}

Anchors::Anchors(const Layout& layout, Parameters* local, int rank, int ranks)
    : layout_(layout), local_(local), ranks_(ranks), staging_(local) {
  int64_t held = 0;
  for (const FragmentSpec& spec : layout.fragments) {
    shares_.push_back({Division::Of(spec, rank, ranks)});
    held += shares_.back().division.own().count;
  }
  values_ = PageBuffer(held);
  pinned_ = local->Pin(values_.span());
  absl::Span<float> rest = values_.span();
  for (Share& share : shares_) {
    share.anchor = rest.first(share.division.own().count);
    rest.remove_prefix(share.anchor.size());
  }
}

absl::Status Anchors::Check(uint32_t fragment) const {
  if (fragment < layout_.fragments.size()) return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("fragment ", fragment, " of ", layout_.fragments.size()));
}

absl::Status Anchors::Check(uint32_t fragment, size_t elements) const {
  RETURN_IF_ERROR(Check(fragment));
  const int64_t expected = layout_.fragments[fragment].elements;
  if (std::cmp_equal(elements, expected)) return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("fragment ", fragment, " has ", expected,
                   " elements, the buffer ", elements));
}

absl::Status Anchors::Check(uint32_t fragment, const PartReader& change) const {
  RETURN_IF_ERROR(Check(fragment));
  const PartHeader& header = change.header();
  const ElementRange own = division(fragment).own();
  const int64_t own_first = own.first - layout_.fragments[fragment].first;
  if (header.elements != own.count) {
    RETURN_IF_ERROR(Check(fragment, header.elements));
  }
  const int64_t first = header.elements == own.count ? own_first : 0;
  if (header.fragment != fragment || header.first_element != first) {
    return absl::InvalidArgumentError(absl::StrCat(
        "update blob of fragment ", header.fragment, " from element ",
        header.first_element, ", expected fragment ", fragment,
        " from element ", first));
  }
  return change.Verify();
}

absl::Status Anchors::Check(uint32_t fragment, MergeMode mode) const {
  RETURN_IF_ERROR(Check(fragment));
  // A checkpoint has nothing of an empty share.
  if (mode != MergeMode::kMixTaken || HasKept(fragment) ||
      shares_[fragment].anchor.empty()) {
    return absl::OkStatus();
  }
  return absl::FailedPreconditionError(
      absl::StrCat("the values of fragment ", fragment, " were not kept"));
}

absl::Span<float> Anchors::AnchorAt(uint32_t fragment,
                                    ElementRange range) const {
  return shares_[fragment].anchor.subspan(
      range.first - division(fragment).own().first, range.count);
}

int64_t Anchors::FirstFrame(uint32_t fragment, const PartReader& change) const {
  return (division(fragment).own().first - layout_.fragments[fragment].first -
          change.header().first_element) /
         kFrameElements;
}

int64_t Anchors::PieceElements() const {
  return (ranks_ == 1 ? FramesAtOnce() : kIslandPieceFrames) * kFrameElements;
}

absl::Span<float> Anchors::Piece(size_t count) {
  if (piece_.values.size() < count) {
    piece_.pinned.reset();
    piece_.values = PageBuffer(count);
    piece_.pinned = local_->Pin(piece_.values.span());
  }
  return piece_.values.span().first(count);
}

absl::Status Anchors::Load(uint32_t fragment, absl::Span<const float> values) {
  RETURN_IF_ERROR(Check(fragment, values.size()));
  for (int64_t at = 0; at < std::ssize(values); at += PieceElements()) {
    const absl::Span<const float> piece = values.subspan(at, PieceElements());
    RETURN_IF_ERROR(RestoreRange(
        kAnchorBuffer, fragment,
        {layout_.fragments[fragment].first + at, std::ssize(piece)}, piece));
  }
  return Rewind(fragment);
}

absl::Status Anchors::Rewind(uint32_t fragment) {
  RETURN_IF_ERROR(Check(fragment));
  return local_->WriteParts(division(fragment), shares_[fragment].anchor);
}

absl::Status Anchors::Advance(uint32_t fragment,
                              absl::Span<const float> update) {
  RETURN_IF_ERROR(Check(fragment));
  const Division& all = division(fragment);
  DILOCO_CHECK(std::ssize(update) == all.own().count) << update.size();
  for (int64_t at = 0; at < all.longest(); at += PieceElements()) {
    const Division piece = all.Piece(at, PieceElements());
    const absl::Span<float> addend = Piece(piece.own().count);
    std::ranges::transform(
        update.subspan(piece.own().first - all.own().first, addend.size()),
        addend.begin(), std::negate());
    RETURN_IF_ERROR(local_->Blend(piece, 1, addend));
  }
  return absl::OkStatus();
}

void Anchors::Subtract(uint32_t fragment, int64_t first,
                       absl::Span<const float> local,
                       absl::Span<float> delta) const {
  const absl::Span<const float> anchor =
      AnchorAt(fragment, {first, std::ssize(delta)});
  ForFrames(delta.size(), [=](size_t begin, size_t count) {
    Difference(anchor.subspan(begin, count), local.subspan(begin, count),
               delta.subspan(begin, count));
  });
  local_->DiscountRounding(first, anchor, delta);
}

absl::Status Anchors::ReadUpdate(uint32_t fragment, ElementRange range,
                                 absl::Span<float> update, bool flatten) const {
  const Division all = division(fragment).Within(range);
  const auto update_at = [&](ElementRange own) {
    return update.subspan(own.first - all.own().first, own.count);
  };
  const auto read_delta = [&](int64_t first, int64_t end) -> absl::Status {
    if (first == end) return absl::OkStatus();
    const Division plain = all.Within({first, end - first});
    const absl::Span<float> delta = update_at(plain.own());
    RETURN_IF_ERROR(local_->ReadParts(plain, delta));
    Subtract(fragment, plain.own().first, delta, delta);
    return absl::OkStatus();
  };
  std::vector<HiddenMatrix> matrices;
  int64_t done = range.first;
  for (const TensorSpec& tensor : layout_.tensors) {
    if (!flatten || tensor.offset < range.first ||
        tensor.offset >= range.end() || !local_->IsHiddenMatrix(tensor)) {
      continue;
    }
    RETURN_IF_ERROR(read_delta(done, tensor.offset));
    const int64_t rows = tensor.decl.shape[0];
    const ElementRange own = all.Within({tensor.offset, tensor.elements}).own();
    const int64_t before = own.count == 0 ? 0 : own.first - tensor.offset;
    matrices.push_back({tensor.offset, rows, tensor.elements / rows,
                        AnchorAt(fragment, own).data(), update_at(own).data(),
                        before, tensor.elements - before - own.count});
    done = tensor.offset + tensor.elements;
  }
  RETURN_IF_ERROR(read_delta(done, range.end()));
  return matrices.empty() ? absl::OkStatus() : local_->ReadFlattened(matrices);
}

int64_t Anchors::EndOfRead(int64_t first, int64_t end, bool flatten) const {
  int64_t stop = std::min(end, first + PieceElements());
  for (const TensorSpec& tensor : layout_.tensors) {
    if (!flatten || tensor.offset >= stop) break;
    if (tensor.offset >= first && local_->IsHiddenMatrix(tensor)) {
      stop = std::max(stop, tensor.offset + tensor.elements);
    }
  }
  return stop;
}

absl::Status Anchors::CopyLocal(const Division& range,
                                absl::Span<float> out) const {
  const JoinedParts local(local_->InPlace(range.own().first, std::ssize(out)));
  if (local.size() == 0) return local_->ReadParts(range, out);
  ForFrames(out.size(), [&](size_t begin, size_t count) {
    for (size_t at = begin; at < begin + count;) {
      const absl::Span<const float> part = local.At(at, begin + count - at);
      CopyPastCache(part, &out[at]);
      at += part.size();
    }
  });
  return absl::OkStatus();
}

absl::Span<float> Anchors::Keep(Share& share) {
  if (share.kept == nullptr) share.kept = staging_.Acquire(share.anchor.size());
  return share.kept->values.span().first(share.anchor.size());
}

void Anchors::DropKept(Share& share) {
  if (std::exchange(share.kept, nullptr) == nullptr) return;
  const auto keeps = [](const Share& other) { return other.kept != nullptr; };
  // That was the last part of a sync.
  if (&share == &shares_.back() && std::ranges::none_of(shares_, keeps))
    staging_.Trim();
}

absl::StatusOr<Anchors::Ticket> Anchors::Take(uint32_t fragment,
                                              TakeOptions options) {
  RETURN_IF_ERROR(Check(fragment));
  Share& share = shares_[fragment];
  if (share.taken != nullptr) {
    return absl::FailedPreconditionError(absl::StrCat(
        "fragment ", fragment, " is taken already and not yet encoded"));
  }
  if (options.again) return TakeAgain(fragment, options);
  // Ranks read in step, which a matrix or an empty share would upset.
  const auto is_empty = [](ElementRange part) { return part.count == 0; };
  options.copy |=
      ranks_ > 1 && (options.flatten ||
                     std::ranges::any_of(share.division.parts(), is_empty));
  const FragmentSpec& spec = layout_.fragments[fragment];
  const size_t count = share.anchor.size();
  share.kept.reset();
  std::shared_ptr<StagingPool::Buffer> buffer;
  if (options.keep) {
    RETURN_IF_ERROR(CopyLocal(share.division, Keep(share)));
    buffer = share.kept;
  } else if (options.copy && !options.flatten) {
    buffer = staging_.Acquire(count);
    RETURN_IF_ERROR(
        CopyLocal(share.division, buffer->values.span().first(count)));
  }
  if (options.copy && options.flatten) {
    buffer = staging_.Acquire(count);
    RETURN_IF_ERROR(ReadUpdate(fragment, {spec.first, spec.elements},
                               buffer->values.span().first(count), true));
  }
  if (options.copy) share.taken = std::move(buffer);
  if (options.feedback == Feedback::kUnused) return Ticket{fragment, options};
  return Ticket{fragment, options,
                ResidualWithoutBuffers(fragment).Begin(
                    options.feedback == Feedback::kOn, count, {})};
}

absl::Status Anchors::EncodeLocal(uint32_t fragment, bool flatten,
                                  PartWriter& writer) {
  if (ranks_ > 1) {
    const Division& all = division(fragment);
    for (int64_t at = 0; at < all.longest(); at += PieceElements()) {
      const Division piece = all.Piece(at, PieceElements());
      const absl::Span<float> delta = Piece(piece.own().count);
      RETURN_IF_ERROR(local_->ReadParts(piece, delta));
      if (delta.empty()) continue;
      Subtract(fragment, piece.own().first, delta, delta);
      RETURN_IF_ERROR(writer.Append(delta));
    }
    return absl::OkStatus();
  }
  const FragmentSpec& spec = layout_.fragments[fragment];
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
    RETURN_IF_ERROR(ReadUpdate(fragment, {first, count},
                               piece.subspan(held, count), flatten));
    first += count;
    const int64_t filled = held + count;
    held = first < end ? filled % kFrameElements : 0;
    RETURN_IF_ERROR(writer.Append(piece.first(filled - held)));
    std::copy_n(piece.begin() + (filled - held), held, piece.begin());
  }
  return absl::OkStatus();
}

absl::Status Anchors::Encode(const Ticket& ticket, PartWriter& writer) {
  const uint32_t fragment = ticket.fragment;
  RETURN_IF_ERROR(Check(fragment));
  if (!ticket.options.copy) {
    return EncodeLocal(fragment, ticket.options.flatten, writer);
  }
  const std::shared_ptr<StagingPool::Buffer> buffer =
      std::move(shares_[fragment].taken);
  if (buffer == nullptr) {
    return absl::FailedPreconditionError(
        absl::StrCat("fragment ", fragment, " is not taken"));
  }
  const ElementRange own = division(fragment).own();
  const absl::Span<float> taken = buffer->values.span().first(own.count);
  if (ticket.options.flatten) return writer.Append(taken);
  const Values update(own.count, [&](int64_t at, absl::Span<float> delta) {
    Subtract(fragment, own.first + at, taken.subspan(at, delta.size()), delta);
    return absl::OkStatus();
  });
  return update.ForEachPiece([&](int64_t, absl::Span<const float> piece) {
    return writer.Append(piece);
  });
}

absl::StatusOr<Digest> Anchors::WriteUpdate(const Ticket& ticket,
                                            const FileOptions& options,
                                            WritableFile& file) {
  RETURN_IF_ERROR(Check(ticket.fragment));
  const ElementRange own = division(ticket.fragment).own();
  if (own.count == 0) {
    shares_[ticket.fragment].taken.reset();
    return Digest();
  }
  PartEncoding encoding = ticket.encoding;
  encoding.rounding = options.rounding;
  encoding.write_back = options.write_back;
  PartWriter writer(
      &file,
      {options.codec, ticket.fragment,
       own.first - layout_.fragments[ticket.fragment].first, own.count},
      encoding);
  RETURN_IF_ERROR(Encode(ticket, writer));
  return writer.Finish();
}

Residual& Anchors::ResidualWithoutBuffers(uint32_t fragment) {
  Residual& residual = shares_[fragment].residual;
  residual.DropFrom(std::max<int64_t>(0, FirstBufferElement(layout_, fragment) -
                                             division(fragment).own().first));
  return residual;
}

void Anchors::SettleResidual(uint32_t fragment, Fate fate) {
  Residual& residual = shares_[fragment].residual;
  switch (fate) {
    case Fate::kAccepted:
      return residual.Accepted();
    case Fate::kNotCounted:
      return residual.NotCounted();
    case Fate::kLost:
      return residual.Lost();
    case Fate::kClear:
      return residual.Clear();
  }
}

absl::Status Anchors::ReturnResidual(uint32_t fragment, float kept,
                                     const Observer& observe) {
  PageBuffer unsent = ResidualWithoutBuffers(fragment).Release(kept);
  if (unsent.empty()) {
    if (ranks_ == 1) return absl::OkStatus();
    // Another rank may have a residual, so this one takes part with zeros.
    unsent = PageBuffer(shares_[fragment].anchor.size());
  }
  if (observe) observe(fragment, unsent.span());
  return Advance(fragment, unsent.span());
}

template <typename Move>
absl::Status Anchors::MovePiece(uint32_t fragment, const Division& piece,
                                MergeMode mode, float mix, const Move& move) {
  ++revision_;
  const int64_t first = piece.own().first;
  const absl::Span<const float> anchor = AnchorAt(fragment, piece.own());
  const size_t count = anchor.size();
  std::vector<absl::Span<float>> parts =
      local_->InPlace(first, piece.own().count);
  const bool copied = parts.empty();
  if (copied && !KeepsLocal(mode, mix)) {
    ForFrames(count, [&](size_t begin, size_t size) {
      move(begin, size, [](size_t, absl::Span<const float>) {});
    });
    return local_->WriteParts(piece, anchor);
  }
  // Parameters that the host cannot reach in place stay where they are. The
  // merge is computed for parameters of -0, which changes no sum, and they are
  // then blended with the result.
  if (copied) parts = {Piece(count)};
  const int64_t trained = FirstBufferElement(layout_, fragment) - first;
  const int64_t in_share = first - division(fragment).own().first;
  const bool keeps_buffers = mode == MergeMode::kMixTaken && mix == 0;
  if (const Division buffers =
          piece.Within({first + trained, layout_.elements});
      copied && keeps_buffers && buffers.longest() > 0) {
    RETURN_IF_ERROR(
        local_->ReadParts(buffers, parts[0].last(buffers.own().count)));
  }
  const auto follow = [&](size_t at, absl::Span<const float> change,
                          absl::Span<float> local) {
    // A buffer is a statistic, to which no difference may be added.
    const size_t moved =
        mode == MergeMode::kMix
            ? 0
            : std::clamp<int64_t>(trained - static_cast<int64_t>(at), 0,
                                  std::ssize(change));
    if (copied)
      std::ranges::fill(keeps_buffers ? local.first(moved) : local, -0.0f);
    if (mode == MergeMode::kCarry) {
      return AddInto(change.first(moved), local.first(moved));
    }
    if (mode == MergeMode::kMixTaken) {
      const absl::Span<const float> kept =
          shares_[fragment].kept->values.span().first(
              shares_[fragment].anchor.size());
      MixTaken(mix, anchor.subspan(at, moved),
               kept.subspan(in_share + at, moved), local.first(moved));
      if (keeps_buffers) {
        return KeepBufferProgress(anchor.subspan(at + moved),
                                  kept.subspan(in_share + at + moved),
                                  local.subspan(moved));
      }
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
        follow(at, change.subspan(done, local.size()), local);
        done += local.size();
      }
    });
  });
  if (!copied) return absl::OkStatus();
  return BlendPiece(fragment, piece, Piece(count), mode, mix);
}

absl::Status Anchors::BlendPiece(uint32_t fragment, const Division& piece,
                                 absl::Span<const float> addend, MergeMode mode,
                                 float mix) {
  const auto blend = [&](int64_t first, int64_t end, float keep) {
    const Division range = piece.Within({first, end - first});
    if (range.longest() == 0) return absl::OkStatus();
    const absl::Span<const float> own = addend.subspan(
        range.own().first - piece.own().first, range.own().count);
    return keep == 0 ? local_->WriteParts(range, own)
                     : local_->Blend(range, keep, own);
  };
  const FragmentSpec& spec = layout_.fragments[fragment];
  const int64_t end = spec.first + spec.elements;
  const int64_t first_mixed = mode == MergeMode::kMix ? spec.first
                              : mode == MergeMode::kCarry
                                  ? end
                                  : FirstBufferElement(layout_, fragment);
  RETURN_IF_ERROR(blend(spec.first, first_mixed, 1));
  return blend(first_mixed, end, mix);
}

absl::Status Anchors::Merge(uint32_t fragment, const PartReader& change,
                            MergeMode mode, float mix) {
  return MergeShare(fragment, &change, mode, mix);
}

absl::Status Anchors::MergeShare(uint32_t fragment, const PartReader* change,
                                 MergeMode mode, float mix) {
  if (change != nullptr) RETURN_IF_ERROR(Check(fragment, *change));
  RETURN_IF_ERROR(Check(fragment, mode));
  const Division& all = division(fragment);
  DILOCO_CHECK(change != nullptr || all.own().count == 0) << fragment;
  // Only a copy must fit the cache, and each piece waits for its slowest
  // thread.
  const bool copied = local_->InPlace(all.own().first, all.own().count).empty();
  const int64_t stride = copied ? PieceElements() : all.longest();
  for (int64_t at = 0; at < all.longest(); at += stride) {
    const auto add = [&](size_t begin, size_t count, const auto& follow) {
      const int64_t offset = at + static_cast<int64_t>(begin);
      AddFrame(*change, FirstFrame(fragment, *change) + offset / kFrameElements,
               shares_[fragment].anchor.subspan(offset, count), follow);
    };
    RETURN_IF_ERROR(MovePiece(fragment, all.Piece(at, stride), mode, mix, add));
  }
  if (mix < 1) DropKept(shares_[fragment]);
  return absl::OkStatus();
}

absl::Status Anchors::Adopt(uint32_t fragment, const Values& values,
                            MergeMode mode, float mix) {
  RETURN_IF_ERROR(Check(fragment, values.size()));
  RETURN_IF_ERROR(Check(fragment, mode));
  return values.ForEachPiece([&](int64_t at, absl::Span<const float> piece) {
    return AdoptRange(
        fragment, {layout_.fragments[fragment].first + at, std::ssize(piece)},
        piece, mode, mix);
  });
}

absl::Status Anchors::AdoptRange(uint32_t fragment, ElementRange range,
                                 absl::Span<const float> values, MergeMode mode,
                                 float mix) {
  const Division piece = division(fragment).Within(range);
  const absl::Span<float> anchor = AnchorAt(fragment, piece.own());
  DILOCO_CHECK(values.size() == anchor.size()) << values.size();
  change_piece_.resize(values.size());
  const auto replace = [&](size_t begin, size_t count, const auto& follow) {
    const absl::Span<float> change(&change_piece_[begin], count);
    Difference(values.subspan(begin, count), anchor.subspan(begin, count),
               change);
    std::copy_n(&values[begin], count, &anchor[begin]);
    follow(0, change);
  };
  RETURN_IF_ERROR(MovePiece(fragment, piece, mode, mix, replace));
  const FragmentSpec& spec = layout_.fragments[fragment];
  if (mix < 1 && range.end() == spec.first + spec.elements) {
    DropKept(shares_[fragment]);
  }
  return absl::OkStatus();
}

std::vector<Digest> Anchors::Blocks(uint32_t fragment) {
  DILOCO_CHECK(fragment < shares_.size()) << fragment;
  BlockDigester digester;
  digester.Update(BytesOf(shares_[fragment].anchor));
  return digester.Blocks();
}

absl::StatusOr<std::vector<Digest>> Anchors::BlocksAfter(
    uint32_t fragment, const PartReader& change) {
  RETURN_IF_ERROR(Check(fragment, change));
  const absl::Span<const float> all = shares_[fragment].anchor;
  const size_t most = std::min(all.size(), kDigestRunBytes / sizeof(float));
  HashBuffer& buffer = HashBuffer::For(fragment);
  MutexLock lock(&buffer.mu);
  PageBuffer& run = buffer.run;
  if (run.size() < most) run = PageBuffer(most);
  BlockDigester digester;
  for (size_t at = 0; at < all.size(); at += run.size()) {
    const absl::Span<float> sums = run.span().subspan(0, all.size() - at);
    ForFrames(sums.size(), [&](size_t begin, size_t count) {
      const auto offset = static_cast<int64_t>(at + begin);
      std::copy_n(&all[offset], count, &sums[begin]);
      AddFrame(change, FirstFrame(fragment, change) + offset / kFrameElements,
               sums.subspan(begin, count),
               [](size_t, absl::Span<const float>) {});
    });
    digester.Update(BytesOf(sums));
  }
  return digester.Blocks();
}

Digest Anchors::AnchorDigest(uint32_t fragment) {
  return DigestOfBlocks(Blocks(fragment));
}

absl::StatusOr<Digest> Anchors::DigestAfter(uint32_t fragment,
                                            const PartReader& change) {
  ASSIGN_OR_RETURN(const std::vector<Digest> blocks,
                   BlocksAfter(fragment, change));
  return DigestOfBlocks(blocks);
}

absl::Status Anchors::ReadAnchor(uint32_t fragment,
                                 absl::Span<float> out) const {
  RETURN_IF_ERROR(Check(fragment, out.size()));
  const ElementRange own = division(fragment).own();
  std::ranges::copy(
      shares_[fragment].anchor,
      out.begin() + (own.first - layout_.fragments[fragment].first));
  return absl::OkStatus();
}

absl::Status Anchors::ReadLocal(uint32_t fragment,
                                absl::Span<float> out) const {
  RETURN_IF_ERROR(Check(fragment, out.size()));
  return local_->ReadParameters(layout_.fragments[fragment].first, out);
}

std::vector<Anchors::Held> Anchors::AllHeld() const {
  std::vector<Held> held;
  for (uint32_t i = 0; i < shares_.size(); ++i) {
    const FragmentSpec& spec = layout_.fragments[i];
    const int64_t first = division(i).own().first;
    held.push_back({kAnchorBuffer, layout_.elements, first, shares_[i].anchor});
    for (const auto& [name, values] : shares_[i].residual.Export(i)) {
      held.push_back({name, spec.elements, first - spec.first, values});
    }
    if (HasKept(i) && !shares_[i].anchor.empty()) {
      held.push_back(
          {absl::StrCat(kKeptPrefix, i), spec.elements, first - spec.first,
           shares_[i].kept->values.span().first(shares_[i].anchor.size())});
    }
  }
  return held;
}

absl::Status Anchors::Restore(absl::string_view name, const Values& values) {
  // The range of the layout that the buffer covers.
  std::optional<ElementRange> buffer;
  if (name == kAnchorBuffer) buffer = {0, layout_.elements};
  for (uint32_t i = 0; i < shares_.size(); ++i) {
    const FragmentSpec& spec = layout_.fragments[i];
    if (IsBufferOf(i, name)) buffer = {spec.first, spec.elements};
  }
  if (!buffer.has_value() || buffer->count != values.size()) {
    return absl::InvalidArgumentError(
        absl::StrCat("trainer state \"", name, "\" of ", values.size(),
                     " values does not fit the model's layout"));
  }
  return values.ForEachPiece(
      [&](int64_t at, absl::Span<const float> piece) -> absl::Status {
        const int64_t begin = buffer->first + at;
        for (uint32_t i = 0; i < shares_.size(); ++i) {
          const FragmentSpec& spec = layout_.fragments[i];
          const int64_t first = std::max(begin, spec.first);
          const int64_t count =
              std::min(begin + std::ssize(piece), spec.first + spec.elements) -
              first;
          if (count <= 0) continue;
          RETURN_IF_ERROR(RestoreRange(name, i, {first, count},
                                       piece.subspan(first - begin, count)));
        }
        return absl::OkStatus();
      });
}

absl::Status Anchors::RestoreRange(absl::string_view name, uint32_t fragment,
                                   ElementRange range,
                                   absl::Span<const float> values) {
  Share& share = shares_[fragment];
  const ElementRange own = share.division.Within(range).own();
  DILOCO_CHECK(std::ssize(values) == own.count) << values.size();
  if (name == kAnchorBuffer) ++revision_;
  const absl::Span<float> all =
      name == kAnchorBuffer ? share.anchor
      : !Residual::IsResidual(name)
          ? Keep(share)
          : share.residual.Import(fragment, name, share.anchor.size());
  std::ranges::copy(values,
                    all.begin() + (own.first - share.division.own().first));
  return absl::OkStatus();
}

}  // namespace diloco
