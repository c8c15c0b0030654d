#include "coordinator/plan/store_plan.h"

#include <algorithm>
#include <cmath>

#include "common/bucket/slices.h"
#include "common/tensor/part_file.h"

namespace diloco {
namespace {

// An aggregator runs this many tasks at once. An outer step holds one slice of
// every member and its working memory, and a validation holds one slice.
constexpr double kOuterStepsAtOnce = 2;
constexpr double kValidationsAtOnce = 6;
constexpr double kOuterStepMemory = 250 << 20;
// The model, the outer state and the change.
constexpr uint64_t kFilesOfVersion = 3;

// The bytes of one fragment's round.
struct FragmentLoad {
  uint64_t slices = 0;
  double update = 0;  // One worker's update.
  double change = 0;
  double snapshot = 0;
  double validated = 0;
  double aggregated = 0;  // Read and written by the outer step.
};

FragmentLoad LoadOfFragment(const StorePlanInput& input, int64_t elements) {
  const auto bytes = [elements](Codec codec) {
    return static_cast<double>(PartFileBytes(codec, elements));
  };
  FragmentLoad load;
  load.slices = static_cast<uint64_t>(SliceCount(elements));
  load.update = bytes(input.up);
  load.change = bytes(input.down);
  load.snapshot = static_cast<double>(input.copies) * bytes(Codec::kFp32);
  load.validated = input.workers * load.update;
  load.aggregated = load.validated + 2 * load.snapshot + load.change;
  return load;
}

uint32_t AdvisedAggregators(const std::vector<FragmentLoad>& loads,
                            double link_rate) {
  double work_seconds = 0;
  double transfer_seconds = 0;
  uint64_t most_slices = 1;
  for (const FragmentLoad& load : loads) {
    work_seconds += (load.validated + load.aggregated) / kAggregatorRate;
    transfer_seconds += (load.update + load.change) / link_rate;
    most_slices = std::max(most_slices, load.slices);
  }
  if (loads.empty()) return 1;
  return static_cast<uint32_t>(
      std::min(std::ceil(work_seconds / transfer_seconds),
               static_cast<double>(most_slices)));
}

void AddStorage(const StorePlanInput& input, const FragmentLoad& load,
                StorePlan& plan) {
  const double version = load.snapshot + load.change;
  const uint64_t recent = std::min(input.rounds, input.keep_last);
  const uint64_t older = input.keep_every == 0 || input.rounds == recent
                             ? 0
                             : (input.rounds - recent) / input.keep_every + 1;
  const double stored =
      load.validated + static_cast<double>(recent + 1) * version;
  plan.stored_bytes += stored;
  plan.stored_bytes_at_end +=
      stored + static_cast<double>(older) * version +
      static_cast<double>(
          std::min(input.selected_models, input.rounds - recent)) *
          load.snapshot;
  // Each file is its slices and a manifest. An update is read to validate it
  // and again to aggregate it, and every worker reads the change.
  const uint64_t workers = input.workers;
  plan.puts += (workers + kFilesOfVersion) * (load.slices + 1);
  plan.gets += (3 * workers + kFilesOfVersion - 1) * load.slices;
}

}  // namespace

StorePlan StorePlanOf(const StorePlanInput& input) {
  StorePlan plan;
  std::vector<FragmentLoad> loads;
  for (const int64_t elements : input.fragment_elements) {
    loads.push_back(LoadOfFragment(input, elements));
    const auto slice = static_cast<double>(PartFileBytes(
        input.up, std::min<int64_t>(elements, SliceElements(elements))));
    plan.aggregator_bytes = std::max(
        plan.aggregator_bytes,
        kOuterStepsAtOnce * (input.workers * slice + kOuterStepMemory) +
            kValidationsAtOnce * slice);
  }
  plan.aggregators =
      input.aggregators.value_or(AdvisedAggregators(loads, input.link_rate));
  // A task is one slice, so no more aggregators are busy than there are tasks.
  const auto rate_of = [&plan](uint64_t tasks) {
    return kAggregatorRate * static_cast<double>(std::clamp<uint64_t>(
                                 plan.aggregators, 1, tasks));
  };
  plan.peak_rate = input.workers * input.link_rate;
  for (const FragmentLoad& load : loads) {
    const double validation_rate = rate_of(input.workers * load.slices);
    const double upload = load.update / input.link_rate;
    const double validate = load.validated / validation_rate;
    const double aggregate = load.aggregated / rate_of(load.slices);
    const double download = load.change / input.link_rate;
    plan.slices += load.slices;
    plan.upload_seconds += upload;
    plan.validate_seconds += validate;
    plan.aggregate_seconds += aggregate;
    plan.download_seconds += download;
    plan.fragment_seconds.push_back(upload + validate + aggregate + download);
    plan.round_seconds += plan.fragment_seconds.back();
    plan.peak_rate = std::max(plan.peak_rate, validation_rate);
    plan.egress_bytes += input.workers * load.change;
    AddStorage(input, load, plan);
  }
  plan.egress_price = input.egress_price;
  plan.egress_cost = input.egress_price * plan.egress_bytes / 1e9;
  plan.egress_cost_of_run =
      static_cast<double>(input.rounds) * plan.egress_cost;
  return plan;
}

}  // namespace diloco
