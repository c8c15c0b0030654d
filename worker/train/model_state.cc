#include "worker/train/model_state.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "worker/train/collectives.h"
#include "worker/train/flatten.h"
#include "worker/train/matrix_exchange.h"

namespace diloco {
namespace {

at::Tensor HostView(const float* values, int64_t count) {
  return ValuesOver({values, static_cast<size_t>(count)});
}

// Returns where the hidden matrices of a bucket begin and end in it. They lie
// side by side, between the embedding and the head.
std::pair<int64_t, int64_t> MatricesOf(const Layout& values, size_t bucket) {
  const int64_t start = values.fragments[bucket].first;
  int64_t first = 0, end = 0;
  for (const TensorSpec& tensor : values.tensors) {
    if (tensor.decl.tensor_class != TensorClass::kMatrix ||
        std::cmp_not_equal(tensor.decl.fragment, bucket))
      continue;
    if (end == 0) first = tensor.offset - start;
    end = tensor.offset - start +
          at::divup(tensor.elements, kAlignElements) * kAlignElements;
  }
  return {first, end};
}

}  // namespace

std::vector<std::pair<int64_t, at::Tensor>> OptimizerSlice::Parts(
    size_t buffer, int64_t first, int64_t count) const {
  const at::Tensor& held = state.at(buffer);
  if (buffer != 2 || gap_first == gap_end)
    return {{0, held.narrow(0, first, count)}};
  std::vector<std::pair<int64_t, at::Tensor>> parts;
  const int64_t end = first + count;
  if (first < gap_first) {
    parts.emplace_back(0, held.slice(0, first, std::min(end, gap_first)));
  }
  if (const int64_t from = std::max(first, gap_end); from < end) {
    parts.emplace_back(
        from - first, held.narrow(0, from - (gap_end - gap_first), end - from));
  }
  return parts;
}

ModelState::ModelState(const Backend& backend, const ModelConfig& model,
                       const Layout& layout, const InnerOptimizer& optimizer,
                       const RankOptions& rank)
    : model_(model),
      rank_(rank),
      shards_(rank.sharding == Sharding::kNone ? 1 : rank.ranks),
      shard_(rank.rank % shards_),
      partition_(model, layout, rank),
      fragments_(layout.fragments),
      fp32_(backend.activations.dtype(at::kFloat)),
      separate_masters_(backend.activations.dtype() != at::kFloat ||
                        rank.sharding == Sharding::kGradients) {
  const auto zeros = [&](int64_t count,
                         at::TensorOptions options) -> at::Tensor {
    return backend.ops.empty({count}, at::empty({0}, options)).zero_();
  };
  const Layout& values = partition_.values();
  working_ = zeros(values.elements, backend.activations);
  gradients_ = zeros(partition_.gradients().elements, fp32_);
  weights_ =
      BindWeights(model, values, working_, gradients_, &partition_.gradients());
  for (size_t i = 0; i < values.fragments.size(); ++i) {
    const FragmentSpec& spec = values.fragments[i];
    const int64_t size = spec.elements / shards_;
    const auto slice = [&](const at::Tensor& whole, bool separate) {
      return separate ? zeros(size, fp32_)
                      : whole.narrow(0, shard_ * size, size);
    };
    Bucket& bucket = buckets_.emplace_back();
    bucket.working = working_.narrow(0, spec.first, spec.elements);
    bucket.gradients = gradients_.narrow(
        0, partition_.gradients().fragments[i].first, spec.elements);
    const auto in_slice = [&](int64_t offset) {
      return std::clamp<int64_t>(offset - shard_ * size, 0, size);
    };
    const auto [first, end] = optimizer.orthogonalizes
                                  ? MatricesOf(values, i)
                                  : std::pair<int64_t, int64_t>();
    bucket.owned = {
        .state = {slice(bucket.working, separate_masters_), zeros(size, fp32_),
                  zeros(size - (in_slice(end) - in_slice(first)), fp32_)},
        .grads = slice(bucket.gradients, rank.sharding == Sharding::kGradients),
        .decayed = in_slice(spec.decayed_elements),
        .gap_first = in_slice(first),
        .gap_end = in_slice(end)};
  }
}

std::vector<OptimizerSlice> ModelState::OwnedSlices() const {
  std::vector<OptimizerSlice> slices(buckets_.size());
  std::ranges::transform(buckets_, slices.begin(), &Bucket::owned);
  return slices;
}

std::vector<OwnedMatrix> ModelState::OwnedMatrices(const Layout& layout) const {
  std::vector<OwnedMatrix> matrices;
  for (const TensorSpec& tensor : layout.tensors) {
    if (tensor.decl.tensor_class != TensorClass::kMatrix) continue;
    OwnedMatrix& matrix = matrices.emplace_back();
    matrix.rows = tensor.decl.shape[0];
    matrix.columns = tensor.decl.shape[1];
    // A tensor lies in one bucket, so there is one range at most.
    for (const Partition::Range& range :
         partition_.Find(tensor.offset, tensor.elements, shard_, shards_)) {
      const OptimizerSlice& slice = buckets_[range.bucket].owned;
      matrix.first = range.first - tensor.offset;
      matrix.values = slice.state[0].narrow(0, range.offset, range.count);
      matrix.grads = slice.grads.narrow(0, range.offset, range.count);
    }
  }
  return matrices;
}

CoupledMoments ModelState::HeadMoments(const Layout& layout) const {
  const TensorSpec& head = *layout.Find(
      model_.tied ? "model.embed_tokens.weight" : "lm_head.weight");
  CoupledMoments moments;
  moments.elements = head.elements * (rank_.ranks / shards_);
  for (const Partition::Range& range :
       partition_.Find(head.offset, head.elements, shard_, shards_)) {
    for (const auto& [done, part] :
         buckets_[range.bucket].owned.Parts(2, range.offset, range.count))
      moments.parts.push_back(part);
  }
  return moments;
}

const ModelWeights& ModelState::Weights() {
  if (std::exchange(loaded_revision_, {}).has_value() &&
      rank_.sharding == Sharding::kGradients)
    Publish();
  PublishStale();
  return weights_;
}

ModelWeights ModelState::WeightsAt(const float* theta, uint64_t revision,
                                   Precision precision) {
  const bool rounded = precision == Precision::kBf16;
  const int64_t count = partition_.run_elements();
  if (!rounded && partition_.is_run_layout() && working_.is_cpu()) {
    return BindWeights(model_, partition_.values(), HostView(theta, count));
  }
  // Sharded gradients leave no room, but the working copy can be rebuilt.
  const at::Tensor room = rank_.sharding == Sharding::kGradients
                              ? working_
                              : gradients_.view(working_.scalar_type());
  if (loaded_revision_ != revision) {
    for (const FragmentSpec& fragment : fragments_) {
      const Division range = Division::Of(fragment, rank_.rank, rank_.ranks);
      Distribute(range, theta, [&](int64_t first, const at::Tensor& piece) {
        // ATen would convert on the host, into memory that is not pinned.
        Place(first, rounded ? piece.to(fp32_).to(at::kBFloat16) : piece, room);
      });
      theta += range.own().count;
    }
  }
  loaded_revision_ = revision;
  return BindWeights(model_, partition_.values(), room);
}

void ModelState::Publish() {
  for (Bucket& bucket : buckets_) bucket.stale = true;
  PublishStale();
}

void ModelState::PublishStale() {
  std::vector<Collectives::Wait> gathers;
  for (Bucket& bucket : buckets_) {
    if (!std::exchange(bucket.stale, false)) continue;
    if (separate_masters_)
      CopyInPieces(bucket.owned.state[0],
                   bucket.working.view({shards_, -1})[shard_]);
    if (shards_ > 1) gathers.push_back(rank_.group->AllGather(bucket.working));
  }
  for (const Collectives::Wait& wait : gathers) wait();
}

void ModelState::ReadOwned(size_t buffer, int64_t first,
                           const at::Tensor& out) const {
  for (const Partition::Range& range :
       partition_.Find(first, out.numel(), shard_, shards_)) {
    const OptimizerSlice& slice = buckets_[range.bucket].owned;
    const at::Tensor to = out.narrow(0, range.first - first, range.count);
    if (buffer == 2 && slice.gap_first < slice.gap_end) to.zero_();
    for (const auto& [done, part] :
         slice.Parts(buffer, range.offset, range.count))
      to.narrow(0, done, part.numel()).copy_(part);
  }
}

std::vector<absl::Span<float>> ModelState::InPlace(int64_t first,
                                                   int64_t count) {
  if (rank_.ranks > 1 || separate_masters_ || !working_.is_cpu()) return {};
  std::vector<absl::Span<float>> parts;
  for (const Partition::Range& range : partition_.Find(first, count)) {
    parts.emplace_back(
        buckets_[range.bucket].working.data_ptr<float>() + range.offset,
        range.count);
  }
  return parts;
}

void ModelState::Read(size_t buffer, const Division& range, float* out) {
  const ElementRange own = range.own();
  if (shards_ == 1) {
    if (own.count > 0) ReadOwned(buffer, own.first, HostView(out, own.count));
    return;
  }
  if (buffer == 0 && working_.scalar_type() == at::kFloat) {
    // Every rank's working copy then has the bits of all master weights.
    Weights();
    for (const Partition::Range& part : partition_.Find(own.first, own.count)) {
      HostView(out + (part.first - own.first), part.count)
          .copy_(
              buckets_[part.bucket].working.narrow(0, part.offset, part.count));
    }
    return;
  }
  for (int64_t done = 0; done < range.longest(); done += kTransferElements) {
    const Division wave = range.Piece(done, kTransferElements);
    at::Tensor mine;
    for (int root = 0; root < std::ssize(wave.parts()); ++root) {
      const ElementRange part = wave.parts()[root];
      if (part.count == 0) continue;
      const at::Tensor piece = at::zeros({part.count}, fp32_);
      ReadOwned(buffer, part.first, piece);
      // Each value has one owner, and a sum of integers keeps its bits.
      rank_.group->Reduce(piece.view(at::kInt), root)();
      if (root == rank_.rank) mine = piece;
    }
    if (mine.defined()) HostView(out + done, mine.numel()).copy_(mine);
  }
}

void ModelState::Write(size_t buffer, const Division& range,
                       const float* values) {
  Weights();
  Distribute(range, values, [&](int64_t start, const at::Tensor& given) {
    const at::Tensor piece = given.to(fp32_);
    if (buffer == 0) Place(start, piece, working_);
    if (buffer == 0 && !separate_masters_) return;
    for (const Partition::Range& part :
         partition_.Find(start, piece.numel(), shard_, shards_)) {
      for (const auto& [at, held] :
           buckets_[part.bucket].owned.Parts(buffer, part.offset, part.count))
        held.copy_(piece.narrow(0, part.first - start + at, held.numel()));
    }
  });
}

void ModelState::Blend(const Division& range, float keep, const float* addend) {
  Distribute(range, addend, [&](int64_t start, const at::Tensor& given) {
    const at::Tensor piece = given.to(fp32_);
    for (const Partition::Range& part :
         partition_.Find(start, piece.numel(), shard_, shards_)) {
      const at::Tensor masters = buckets_[part.bucket].owned.state[0].narrow(
          0, part.offset, part.count);
      if (keep != 1) masters.mul_(keep);
      masters.add_(piece.narrow(0, part.first - start, part.count));
    }
    for (const Partition::Range& part : partition_.Find(start, piece.numel())) {
      buckets_[part.bucket].stale = true;
    }
  });
}

at::Tensor ModelState::UpdateOn(int root, const HiddenMatrix& matrix) const {
  at::Tensor update = at::empty({matrix.elements()}, fp32_);
  if (matrix.held() < matrix.elements()) update.zero_();
  if (matrix.held() > 0) {
    update.narrow(0, matrix.before, matrix.held())
        .copy_(HostView(matrix.anchor, matrix.held()));
  }
  if (rank_.rank == shard_) {
    for (const Partition::Range& range :
         partition_.Find(matrix.first, update.numel(), shard_, shards_)) {
      const at::Tensor& masters = buckets_[range.bucket].owned.state[0];
      update.narrow(0, range.first - matrix.first, range.count)
          .sub_(masters.narrow(0, range.offset, range.count));
    }
  }
  // Each sum has at most two terms besides zeros, so its order does not matter.
  if (rank_.ranks > 1) rank_.group->Reduce(update, root)();
  return update;
}

void ModelState::ReadFlattened(absl::Span<const HiddenMatrix> matrices) {
  std::vector<int64_t> elements(matrices.size());
  std::ranges::transform(matrices, elements.begin(), &HiddenMatrix::elements);
  const MatrixWork work = {
      .collect = [&](size_t i,
                     int root) { return UpdateOn(root, matrices[i]); },
      .transform =
          [&](size_t i, const at::Tensor& update) {
            return FlattenSpectrum(update.view({matrices[i].rows, -1}));
          },
      .deliver =
          [&](size_t i, const at::Tensor& flat) {
            const HiddenMatrix& matrix = matrices[i];
            if (matrix.held() == 0) return;
            HostView(matrix.update, matrix.held())
                .copy_(flat.narrow(0, matrix.before, matrix.held()));
          },
      .result_options = fp32_};
  TransformMatrices(rank_, elements, work);
}

void ModelState::Distribute(
    const Division& range, const float* values,
    const std::function<void(int64_t, const at::Tensor&)>& visit) {
  for (int64_t done = 0; done < range.longest(); done += kTransferElements) {
    const Division wave = range.Piece(done, kTransferElements);
    // All ranks copy to their devices at once, and then take turns.
    at::Tensor mine;
    if (wave.own().count > 0) {
      mine = HostView(values + done, wave.own().count);
      if (rank_.ranks > 1) mine = mine.to(fp32_);
    }
    for (int root = 0; root < std::ssize(wave.parts()); ++root) {
      const ElementRange part = wave.parts()[root];
      if (part.count == 0) continue;
      const at::Tensor piece =
          root == rank_.rank ? mine : at::empty({part.count}, fp32_);
      if (rank_.ranks > 1) rank_.group->Broadcast(piece, root)();
      visit(part.first, piece);
    }
  }
}

void ModelState::Place(int64_t first, const at::Tensor& piece,
                       const at::Tensor& flat) const {
  for (const Partition::Range& range : partition_.Find(first, piece.numel())) {
    const int64_t bucket = partition_.values().fragments[range.bucket].first;
    flat.narrow(0, bucket + range.offset, range.count)
        .copy_(piece.narrow(0, range.first - first, range.count));
  }
}

}  // namespace diloco
