// The data of a simulated worker.
#ifndef TESTS_SIM_SIM_DATA_H_
#define TESTS_SIM_SIM_DATA_H_

#include <algorithm>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "tests/sim/plan.h"
#include "worker/runtime/batch_source.h"

namespace diloco::sim {

// Batches of a worker: the same at the same place.
class SimData final : public BatchSource {
 public:
  // Without `shards`, the run has no text.
  SimData(int worker, std::vector<Digest> files, std::vector<TextShard> shards)
      : worker_(static_cast<uint64_t>(worker)),
        files_(std::move(files)),
        shards_(std::move(shards)) {}
  uint64_t tokens() const override { return 100'000; }
  uint32_t max_token() const override { return 49; }
  std::string Describe() const override { return "simulated data"; }
  std::vector<Digest> files() const override { return files_; }
  absl::Status Prepare(const RunSettings& settings,
                       const std::vector<uint32_t>&) override {
    leased_ = settings.leased_data;
    return absl::OkStatus();
  }
  void SetGrants(const std::vector<DataGrant>& grants) override {
    if (!takes_text()) grants_ = grants;
  }
  bool takes_text() const override { return !shards_.empty(); }
  // Each call makes one shard. A new process has none, and may fail to make
  // one again until its grant is taken back.
  absl::StatusOr<TextReport> FollowText(const DataView& view) override {
    TextReport report;
    const std::set<uint32_t> before = std::exchange(made_, {});
    bool busy = false;
    const DataGrant* const last =
        view.grants.empty() ? nullptr : &view.grants.back();
    if (!std::exchange(begun_, true) && last != nullptr &&
        last->ranges[0].file % 2 == 1)
      unreadable_ = *last;
    if (unreadable_.has_value() &&
        std::ranges::count(view.grants, *unreadable_) > 0) {
      report.failed = {unreadable_->ranges[0].file};
      report.trouble = "a file has changed";
    }
    for (const TextShard& shard : view.shards) {
      if (std::ranges::count(report.failed, shard.piece) > 0) continue;
      if (!before.contains(shard.piece) && std::exchange(busy, true)) continue;
      made_.insert(shard.piece);
      report.ready.push_back(shards_.at(shard.piece));
    }
    grants_.clear();
    for (const DataGrant& grant : view.grants) {
      for (const DataRange& range : grant.ranges) {
        if (range.first + range.count >
            WindowsOf(shards_.at(range.file).tokens, kSeqLen))
          return absl::InvalidArgumentError(
              "a lease passes the end of its shard");
        if (!made_.contains(range.file)) return report;
      }
      grants_.push_back(grant);
    }
    return report;
  }
  bool Has(uint64_t cursor, int64_t windows) const override {
    return !leased_ ||
           (!grants_.empty() && cursor >= grants_.front().first &&
            cursor + static_cast<uint64_t>(windows) <= EndOf(grants_.back()));
  }
  absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) override {
    if (!Has(cursor, windows)) {
      return absl::InternalError(
          absl::StrCat("window ", cursor, " is read and was not leased"));
    }
    return Sample(windows, cursor);
  }
  absl::StatusOr<Batch> Sample(int64_t windows) override {
    return Sample(windows, 0);
  }

 private:
  Batch Sample(int64_t windows, uint64_t cursor) const {
    Batch batch;
    batch.windows = windows;
    batch.ids_per_window = kSeqLen + 1;
    for (int64_t i = 0; i < windows * batch.ids_per_window; ++i) {
      batch.ids.push_back(static_cast<int32_t>(
          (worker_ * 11 + cursor * 7 + static_cast<uint64_t>(i)) % 50));
    }
    return batch;
  }

  const uint64_t worker_;
  const std::vector<Digest> files_;
  const std::vector<TextShard> shards_;
  std::set<uint32_t> made_;
  bool begun_ = false;
  std::optional<DataGrant> unreadable_;
  bool leased_ = false;
  std::vector<DataGrant> grants_;
};

}  // namespace diloco::sim

#endif  // TESTS_SIM_SIM_DATA_H_
