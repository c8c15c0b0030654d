#include "coordinator/remote/run_task.h"

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/base/concurrently.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/digest.h"
#include "common/io/memory_file.h"
#include "coordinator/aggregate/fold.h"
#include "coordinator/aggregate/merge_rules.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/remote/sliced_snapshot.h"
#include "coordinator/store/fact_codec.h"

namespace diloco {
namespace {

absl::StatusOr<SliceLink> LinkOf(const v1::TaskInput& input) {
  ASSIGN_OR_RETURN(const Digest digest, Digest::FromBytes(input.digest()));
  return SliceLink{input.url(), input.bytes(), digest};
}

absl::Status ValidateSlice(const v1::ValidateTask& task,
                           const PartHeader& slice, const SliceRoute& route,
                           v1::TaskResult& result) {
  ASSIGN_OR_RETURN(const Codec codec, ParseCodec(task.codec()));
  ASSIGN_OR_RETURN(const SliceLink link, LinkOf(task.slice()));
  ASSIGN_OR_RETURN(const std::string bytes,
                   FetchSlice(*route.client, link, route.flow));
  PartScreen screen({codec, slice.fragment, slice.elements, kMaxFoldMagnitude,
                     nullptr, task.sketch(), slice.first_element});
  absl::Status status = screen.Feed(bytes);
  if (status.ok()) status = screen.Finish();
  // The worker meant to send these bytes, so sending again cannot help.
  if (!status.ok()) return absl::InvalidArgumentError(status.message());
  result.set_max_abs(screen.max_abs());
  result.set_sum_squares(screen.sum_squares());
  for (const float sum : screen.sketch()) result.add_sketch(sum);
  return absl::OkStatus();
}

absl::StatusOr<StepSpec> StepOfTask(const v1::AggregateTask& task) {
  ASSIGN_OR_RETURN(const Fact fact,
                   DecodeFact(task.record_type(), task.record()));
  const auto* closed = std::get_if<RoundClosed>(&fact);
  const MergeRule* merge =
      closed == nullptr ? nullptr : FindRule(MergeRules(), closed->step.merge);
  if (merge == nullptr || merge->factors != nullptr ||
      FindRule(OuterRules(), closed->step.optimizer) == nullptr) {
    return absl::FailedPreconditionError(
        "the round's rules cannot be applied to slices");
  }
  return closed->step;
}

// The outer step on one slice.
class SliceStep {
 public:
  SliceStep(const v1::Task& task, const PartHeader& slice,
            const SliceRoute& route)
      : task_(task.aggregate()),
        slice_(slice),
        after_(static_cast<int64_t>(task.fragment_elements()) -
               slice.first_element - slice.elements),
        route_(route) {}

  absl::Status Run(v1::TaskResult& result) {
    ASSIGN_OR_RETURN(const StepSpec step, StepOfTask(task_));
    ASSIGN_OR_RETURN(const Codec down, ParseCodec(task_.down()));
    theta_.resize(slice_.elements);
    state_.resize(OuterStateLayout(step.optimizer, down, theta_.size()).size());
    ASSIGN_OR_RETURN(const std::string change, Aggregate(step, down));
    for (const Digest& block : BlocksOfValues(theta_))
      result.add_blocks(block.ToBytes());
    return Concurrently(route_.threads, 3, 3, [&](size_t i) {
      if (i == 0) return Write(task_.change(), change, change_digest_);
      if (i == 1)
        return WriteValues(task_.new_theta(), slice_.first_element, theta_,
                           theta_digest_);
      return WriteValues(task_.new_state(), 0, state_, state_digest_);
    });
  }

  void PutDigests(v1::TaskResult& result) const {
    result.set_theta(theta_digest_.ToBytes());
    result.set_state(state_digest_.ToBytes());
    result.set_change(change_digest_.ToBytes());
  }

 private:
  absl::Status ReadValues(const v1::TaskInput& input,
                          std::vector<float>& values) const {
    ASSIGN_OR_RETURN(const SliceLink link, LinkOf(input));
    return ReadSlice(*route_.client, link, absl::MakeSpan(values), route_.flow);
  }

  // Returns the encoded change.
  absl::StatusOr<std::string> Aggregate(const StepSpec& step, Codec down) {
    std::vector<std::optional<PartReader>> updates(task_.members_size());
    RETURN_IF_ERROR(Concurrently(
        route_.threads, updates.size() + 2, kParallelObjects,
        [&](size_t i) -> absl::Status {
          if (i == 0) return ReadValues(task_.theta(), theta_);
          if (i == 1) return ReadValues(task_.state(), state_);
          ASSIGN_OR_RETURN(const SliceLink link,
                           LinkOf(task_.members(i - 2).slice()));
          ASSIGN_OR_RETURN(updates[i - 2],
                           OpenSlice(*route_.client, link, route_.flow));
          return absl::OkStatus();
        }));
    std::vector<FoldMember> members;
    for (const v1::AggregateTask::Member& member : task_.members()) {
      // The updates' digests show that they hold the values that were
      // validated.
      members.push_back({member.worker(), member.weight(),
                         &*updates[members.size()], kMaxFoldMagnitude});
    }
    std::vector<MergeTensor> tensors;
    for (const v1::AggregateTask::Tensor& tensor : task_.tensors())
      tensors.push_back(
          {static_cast<int64_t>(tensor.elements()), false, tensor.buffer()});
    MemoryFile change;
    RETURN_IF_ERROR(change.Reserve(PartFileBytes(down, slice_.elements)));
    RETURN_IF_ERROR(Fold(slice_.fragment, members, step, down,
                         absl::MakeSpan(theta_), absl::MakeSpan(state_),
                         {&change}, {tensors, slice_.first_element, after_})
                        .status());
    return change.Take();
  }

  absl::Status Write(const v1::TaskOutput& output, const std::string& bytes,
                     Digest& digest) const {
    digest = BlockDigest(bytes);
    return route_.client->CreateOrCompare(
        output.create_url(), output.read_url(), bytes, route_.flow);
  }

  absl::Status WriteValues(const v1::TaskOutput& output, int64_t first,
                           std::vector<float>& values, Digest& digest) const {
    ASSIGN_OR_RETURN(const std::string bytes,
                     EncodeSlice(slice_.fragment, first, values));
    values = std::vector<float>();
    return Write(output, bytes, digest);
  }

  const v1::AggregateTask& task_;
  const PartHeader slice_;
  const int64_t after_;
  const SliceRoute& route_;
  std::vector<float> theta_, state_;
  Digest theta_digest_, state_digest_, change_digest_;
};

absl::Status PerformTask(const v1::Task& task, const SliceRoute& route,
                         v1::TaskResult& result) {
  const auto elements = static_cast<int64_t>(task.fragment_elements());
  if (elements < 1 || elements > kMaxPartElements ||
      task.slice() >= SliceCount(elements))
    return absl::FailedPreconditionError(
        "the task names no slice of its fragment");
  const PartHeader slice =
      SliceHeader({Codec::kFp32, task.fragment(), 0, elements}, task.slice());
  if (task.has_validate())
    return ValidateSlice(task.validate(), slice, route, result);
  SliceStep step(task, slice, route);
  RETURN_IF_ERROR(step.Run(result));
  step.PutDigests(result);
  return absl::OkStatus();
}

}  // namespace

v1::TaskResult RunTask(const v1::Task& task, const SliceRoute& route) {
  v1::TaskResult result;
  const absl::Status status = PerformTask(task, route, result);
  result.set_id(task.id());
  result.set_code(static_cast<uint32_t>(status.code()));
  result.set_message(Printable(status.message()));
  return result;
}

absl::Status StatusOfResult(const v1::TaskResult& result) {
  constexpr auto kLast =
      static_cast<uint32_t>(absl::StatusCode::kUnauthenticated);
  return {result.code() > kLast ? absl::StatusCode::kUnknown
                                : static_cast<absl::StatusCode>(result.code()),
          Printable(result.message())};
}

}  // namespace diloco
