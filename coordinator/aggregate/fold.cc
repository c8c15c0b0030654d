// The computing half of a fold: checks, then tile by tile.
#include "coordinator/aggregate/fold.h"

#include <algorithm>
#include <cmath>
#include <limits>
#include <numeric>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "common/io/disk_watch.h"
#include "common/tensor/scan.h"
#include "coordinator/aggregate/downlink.h"
#include "coordinator/aggregate/gram_stage.h"
#include "coordinator/aggregate/merge_rules.h"

namespace diloco {
namespace {

// Elements computed at a time, so that all members' bytes of them stay in the
// second-level cache between checksum and fold.
constexpr size_t kStep = 1 << 13;
// The same where members are decoded first, to four bytes a value of each.
constexpr size_t kDecodedStep = 1 << 12;
// Momentum would overshoot, and could make a running variance negative.
constexpr OuterSettings kAverage = {.lr = 1, .momentum = 0, .nesterov = false};

absl::Status CheckHeader(uint32_t fragment, const FoldMember& member,
                         int64_t first, size_t elements) {
  const PartHeader& header = member.update->header();
  if (header.fragment != fragment || header.first_element != first ||
      header.elements != static_cast<int64_t>(elements)) {
    return absl::InvalidArgumentError(absl::StrCat(
        "update of ", member.worker, " covers elements ", header.first_element,
        " to ", header.first_element + header.elements, " of fragment ",
        header.fragment, ", expected ", first, " to ", first + elements,
        " of fragment ", fragment));
  }
  return absl::OkStatus();
}

absl::Status CheckMagnitude(const FoldMember& member) {
  float max_abs = member.max_abs;
  if (max_abs == 0) {
    ValueScan scan;
    for (int64_t i = 0; i < member.update->frames(); ++i) {
      const DiskCall call(member.update->FrameBytes(i).size());
      scan.AddEncoded(member.update->header().codec,
                      member.update->FrameBytes(i),
                      member.update->FrameElements(i));
    }
    max_abs = scan.max_abs();
  }
  // Also false for NaN.
  if (max_abs <= kMaxFoldMagnitude) return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("update of ", member.worker, " has a value of magnitude ",
                   max_abs, "; above 2^96 the aggregation may overflow"));
}

absl::Status CheckMembers(uint32_t fragment,
                          absl::Span<const FoldMember> members, int64_t first,
                          size_t elements) {
  uint64_t total = 0;
  for (const FoldMember& member : members) {
    RETURN_IF_ERROR(CheckHeader(fragment, member, first, elements));
    RETURN_IF_ERROR(CheckMagnitude(member));
    if (member.update->header().codec != members[0].update->header().codec) {
      return absl::InvalidArgumentError(
          absl::StrCat("update of ", member.worker, " is in ",
                       CodecName(member.update->header().codec), ", that of ",
                       members[0].worker, " in ",
                       CodecName(members[0].update->header().codec)));
    }
    if (__builtin_add_overflow(total, member.weight, &total)) {
      return absl::InvalidArgumentError(
          absl::StrCat("the weights exceed 64 bits at ", member.worker, "'s ",
                       member.weight));
    }
  }
  if (total == 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("the weights of ", members.size(), " members are all 0"));
  }
  return absl::OkStatus();
}

// The bytes of all members' updates, step by step, as the kernel takes them.
// Verifies their checksums on the way, as a spool may have lain on disk for
// long since it was accepted.
class FrameInputs {
 public:
  FrameInputs(absl::Span<const FoldMember> members, const MergeRule& rule,
              const StepSpec& step, int64_t frame)
      : members_(members),
        rule_(rule),
        step_(step),
        frame_(frame -
               members[0].update->header().first_element / kFrameElements),
        codec_(members[0].update->header().codec),
        plain_(IsPlain(codec_)),
        inputs_(members.size()),
        crcs_(members.size(), 0),
        reading_(members.size() * kFrameElements * sizeof(float)) {
    if (!plain_) decoded_.resize(members.size() * kDecodedStep);
    if (rule.merge != nullptr) merged_values_.resize(this->step());
  }

  size_t step() const { return plain_ ? kStep : kDecodedStep; }

  // `factors` by member; empty: all 1.
  absl::Span<const FoldInput> Next(size_t first, size_t n,
                                   absl::Span<const double> factors) {
    for (size_t i = 0; i < members_.size(); ++i) {
      inputs_[i].weight = members_[i].weight;
      inputs_[i].factor = factors.empty() ? 1 : factors[i];
      const absl::Span<const char> frame =
          members_[i].update->FrameBytes(frame_);
      if (plain_) {
        inputs_[i].codec = codec_;
        inputs_[i].bytes =
            frame.subspan(EncodedBytes(codec_, first), EncodedBytes(codec_, n));
        Extend(i, inputs_[i].bytes);
        continue;
      }
      if (first == 0) Extend(i, frame);
      const absl::Span<float> values =
          absl::MakeSpan(decoded_).subspan(i * kDecodedStep, n);
      DecodeRange(
          codec_, frame,
          static_cast<size_t>(members_[i].update->FrameElements(frame_)), first,
          values);
      inputs_[i].codec = Codec::kFp32;
      inputs_[i].bytes =
          absl::MakeConstSpan(reinterpret_cast<const char*>(values.data()),
                              values.size() * sizeof(float));
    }
    if (rule_.merge == nullptr) return inputs_;
    rule_.merge(inputs_, step_, {merged_values_.data(), n});
    merged_ = {Codec::kFp32,
               {reinterpret_cast<const char*>(merged_values_.data()),
                n * sizeof(float)}};
    return {&merged_, 1};
  }

  // Once all steps were taken.
  absl::Status Check() const {
    for (size_t i = 0; i < members_.size(); ++i) {
      RETURN_IF_ERROR(
          WithContext(members_[i].update->CheckFrame(frame_, crcs_[i]),
                      members_[i].worker));
    }
    return absl::OkStatus();
  }

 private:
  void Extend(size_t member, absl::Span<const char> bytes) {
    crcs_[member] = ExtendCrc32c(crcs_[member],
                                 absl::string_view(bytes.data(), bytes.size()));
  }

  const absl::Span<const FoldMember> members_;
  const MergeRule& rule_;
  const StepSpec& step_;
  const int64_t frame_;
  const Codec codec_;
  const bool plain_;
  std::vector<FoldInput> inputs_;
  std::vector<uint32_t> crcs_;
  std::vector<float> decoded_;
  std::vector<float> merged_values_;
  FoldInput merged_;
  const DiskCall reading_;
};

// The outer optimiser's part of one fold. Its calls on different tiles may run
// in parallel.
class OuterStep {
 public:
  OuterStep(const OuterRule& rule, const StepSpec& spec,
            const OuterStateLayout& layout, absl::Span<float> state)
      : rule_(rule),
        spec_(spec),
        sgd_{static_cast<float>(spec.lr), static_cast<float>(spec.momentum),
             spec.optimizer == "nesterov", spec.share},
        number_(layout.CountStep(state)) {
    for (int i = 0; i < rule.buffers; ++i) {
      buffers_.push_back(layout.Buffer(state, i));
    }
  }

  // Writes the change of the tile that starts at `first`, and returns the sum
  // of squares of its mean.
  double Run(absl::Span<const FoldInput> inputs, size_t first, bool buffer,
             absl::Span<float> change) const {
    if (buffer || rule_.step == nullptr) {
      return FoldTile(inputs, buffer ? kAverage : sgd_,
                      buffers_[0].subspan(first, change.size()), change);
    }
    // Without momentum, the kernel leaves the mean in the momentum's place.
    std::vector<float> mean(change.size());
    const double squares =
        FoldTile(inputs, kAverage, absl::MakeSpan(mean), change);
    std::vector<absl::Span<float>> state = buffers_;
    for (absl::Span<float>& all : state)
      all = all.subspan(first, change.size());
    rule_.step(spec_, {number_, mean, state, change});
    return squares;
  }

 private:
  const OuterRule& rule_;
  const StepSpec& spec_;
  const OuterSettings sgd_;
  const uint64_t number_;
  std::vector<absl::Span<float>> buffers_;
};

// What all frames of a fold have in common.
struct FoldJob {
  absl::Span<const FoldMember> members;
  const StepSpec& spec;
  const MergeRule& merge;
  absl::Span<const TensorFactors> tensors;
  const OuterStep& outer;
  const Downlink& downlink;
  int64_t first;  // Of theta within its fragment.
};

// The frame that starts at `begin` of theta, whose change is encoded into
// `out`. Returns the sum of squares of the mean.
absl::StatusOr<double> FoldFrame(const FoldJob& job, size_t begin,
                                 absl::Span<float> theta,
                                 absl::Span<char> out) {
  const Downlink& downlink = job.downlink;
  // A codec with scales needs the change of the whole frame.
  const bool plain = IsPlain(downlink.codec());
  thread_local std::vector<float> change;
  change.resize(std::max(change.size(), plain ? kStep : theta.size()));
  const int64_t in_fragment = job.first + static_cast<int64_t>(begin);
  FrameInputs inputs(job.members, job.merge, job.spec,
                     in_fragment / kFrameElements);
  absl::Span<const TensorFactors> tensors = job.tensors;
  double sum_squares = 0;
  size_t n = 0;
  for (size_t first = 0; first < theta.size(); first += n) {
    n = std::min(inputs.step(), theta.size() - first);
    absl::Span<const double> factors;
    if (!tensors.empty()) {
      const int64_t at = in_fragment + static_cast<int64_t>(first);
      while (tensors.front().end <= at) tensors.remove_prefix(1);
      n = std::min(n, static_cast<size_t>(tensors.front().end - at));
      factors = tensors.front().factors;
    }
    const absl::Span<float> step_change(&change[plain ? 0 : first], n);
    const bool buffer = !tensors.empty() && tensors.front().buffer;
    if (buffer) downlink.Forget(begin + first, n);
    sum_squares += job.outer.Run(inputs.Next(first, n, factors), begin + first,
                                 buffer, step_change);
    if (!plain) continue;
    downlink.Apply(begin + first, step_change, theta.subspan(first, n),
                   out.subspan(EncodedBytes(downlink.codec(), first),
                               EncodedBytes(downlink.codec(), n)));
  }
  if (!plain) downlink.Apply(begin, {change.data(), theta.size()}, theta, out);
  RETURN_IF_ERROR(inputs.Check());
  return sum_squares;
}

absl::StatusOr<FoldResult> FinishFold(absl::Span<const float> theta,
                                      PartWriter& blob) {
  FoldResult result;
  ASSIGN_OR_RETURN(result.blob_digest, blob.Finish());
  result.blob_bytes = blob.file_bytes();
  result.digest = DigestOfValues(theta);
  return result;
}

// The one pass: theta, outer state and the blob.
absl::StatusOr<FoldResult> FoldTiles(const FoldJob& job,
                                     absl::Span<float> theta,
                                     PartWriter& blob) {
  const int64_t frames = FrameCount(theta.size());
  std::vector<double> squares(frames);
  // A frame's result does not depend on the thread that computes it.
  RETURN_IF_ERROR(blob.AppendEncoded(
      frames, [&](int64_t frame, absl::Span<char> out) -> absl::Status {
        const size_t first = frame * kFrameElements;
        ASSIGN_OR_RETURN(
            squares[frame],
            FoldFrame(job, first, theta.subspan(first, kFrameElements), out));
        return absl::OkStatus();
      }));
  ASSIGN_OR_RETURN(FoldResult result, FinishFold(theta, blob));
  const double sum_squares =
      std::accumulate(squares.begin(), squares.end(), 0.0);
  result.mean_norm = std::sqrt(sum_squares);
  return result;
}

// Applies a change of zero as workers do, since adding it turns -0 into 0.
absl::StatusOr<FoldResult> FoldNothing(Codec codec, absl::Span<float> theta,
                                       PartWriter& blob) {
  const Downlink downlink(codec, /*decay=*/0, /*residual=*/{});
  RETURN_IF_ERROR(blob.AppendEncoded(
      FrameCount(theta.size()), [&](int64_t frame, absl::Span<char> out) {
        const size_t first = frame * kFrameElements;
        const absl::Span<float> values = theta.subspan(first, kFrameElements);
        std::vector<float> zeros(values.size());
        downlink.Apply(first, absl::MakeSpan(zeros), values, out);
        return absl::OkStatus();
      }));
  return FinishFold(theta, blob);
}

}  // namespace

std::vector<MergeTensor> MergeTensorsOf(const Layout& layout,
                                        uint32_t fragment) {
  const FragmentSpec& spec = layout.fragments[fragment];
  const int64_t end = spec.first + spec.elements;
  std::vector<MergeTensor> tensors;
  for (size_t i = 0; i < layout.tensors.size(); ++i) {
    const TensorSpec& tensor = layout.tensors[i];
    if (tensor.offset < spec.first || tensor.offset >= end) continue;
    const int64_t next = i + 1 < layout.tensors.size()
                             ? layout.tensors[i + 1].offset
                             : layout.elements;
    tensors.push_back({next - tensor.offset,
                       tensor.decl.tensor_class == TensorClass::kEmbedding,
                       tensor.decl.tensor_class == TensorClass::kBuffer});
  }
  return tensors;
}

absl::StatusOr<FoldResult> Fold(uint32_t fragment,
                                absl::Span<const FoldMember> members,
                                const StepSpec& step, Codec codec_down,
                                absl::Span<float> theta,
                                absl::Span<float> outer_state,
                                const FoldOutput& output,
                                const FoldScope& scope) {
  DILOCO_CHECK(!theta.empty());
  const int64_t end = scope.first + std::ssize(theta);
  DILOCO_CHECK(scope.first % kFrameElements == 0 &&
               (scope.after == 0 || end % kFrameElements == 0));
  DILOCO_CHECK((output.theta_image == nullptr) ==
               (output.momentum_image == nullptr));
  const MergeRule* const merge = FindRule(MergeRules(), step.merge);
  const OuterRule* const optimizer = FindRule(OuterRules(), step.optimizer);
  if (merge == nullptr || optimizer == nullptr) {
    return absl::FailedPreconditionError(absl::StrCat(
        "this release does not have the rule ",
        merge == nullptr ? step.merge : step.optimizer, "; use a newer one"));
  }
  const OuterStateLayout layout(step.optimizer, codec_down, theta.size());
  if (outer_state.size() != layout.size()) {
    return absl::InvalidArgumentError(
        absl::StrCat("the outer state has ", outer_state.size(),
                     " values, but ", step.optimizer, " with a downlink in ",
                     CodecName(codec_down), " needs ", layout.size()));
  }
  FoldResult result;
  if (members.empty()) {
    PartWriter blob(output.blob,
                    {codec_down, fragment, scope.first, std::ssize(theta)});
    ASSIGN_OR_RETURN(result, FoldNothing(codec_down, theta, blob));
  } else {
    const bool sliced =
        merge->factors == nullptr &&
        members[0].update->header().elements == std::ssize(theta);
    RETURN_IF_ERROR(CheckMembers(fragment, members, sliced ? scope.first : 0,
                                 sliced ? theta.size() : end + scope.after));
    ASSIGN_OR_RETURN(const std::vector<TensorFactors> tensors,
                     ComputeFactors(members, *merge, scope, end));
    const OuterStep outer(*optimizer, step, layout, outer_state);
    PartWriter blob(output.blob,
                    {codec_down, fragment, scope.first, std::ssize(theta)});
    const Downlink downlink(codec_down,
                            static_cast<float>(step.share * step.down_decay),
                            layout.Residual(outer_state));
    ASSIGN_OR_RETURN(result, FoldTiles({members, step, *merge, tensors, outer,
                                        downlink, scope.first},
                                       theta, blob));
  }
  // One file after the other, for the sake of the memory bound: a writer holds
  // 17 MiB.
  if (output.theta_image != nullptr) {
    ASSIGN_OR_RETURN(result.theta_image_digest,
                     WriteImage(output.theta_image, fragment, theta));
    ASSIGN_OR_RETURN(result.momentum_image_digest,
                     WriteImage(output.momentum_image, fragment, outer_state));
    result.theta_image_bytes =
        PartFileBytes(Codec::kFp32, static_cast<int64_t>(theta.size()));
    result.momentum_image_bytes =
        PartFileBytes(Codec::kFp32, static_cast<int64_t>(outer_state.size()));
  }
  return result;
}

absl::StatusOr<Digest> WriteImage(WritableFile* file, uint32_t fragment,
                                  absl::Span<const float> values) {
  PartHeader header;
  header.codec = Codec::kFp32;
  header.fragment = fragment;
  header.elements = static_cast<int64_t>(values.size());
  PartWriter writer(file, header);
  RETURN_IF_ERROR(writer.Append(values));
  return writer.Finish();
}

}  // namespace diloco
