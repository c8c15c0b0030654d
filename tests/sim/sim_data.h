// The data of a simulated worker.
#ifndef TESTS_SIM_SIM_DATA_H_
#define TESTS_SIM_SIM_DATA_H_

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
  SimData(int worker, std::vector<Digest> files)
      : worker_(static_cast<uint64_t>(worker)), files_(std::move(files)) {}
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
    grants_ = grants;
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
  bool leased_ = false;
  std::vector<DataGrant> grants_;
};

}  // namespace diloco::sim

#endif  // TESTS_SIM_SIM_DATA_H_
