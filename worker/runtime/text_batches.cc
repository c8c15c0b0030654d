#include "worker/runtime/text_batches.h"

#include <algorithm>
#include <optional>
#include <set>
#include <utility>

#include "common/base/status_macros.h"
#include "worker/data/leased_dataset.h"

namespace diloco {
namespace {

class TextBatches final : public BatchSource {
 public:
  explicit TextBatches(const FeederOptions& options)
      : fs_(options.fs), dir_(options.dir), feeder_(options) {}

  uint64_t tokens() const override { return 0; }
  uint32_t max_token() const override { return 0; }
  std::string Describe() const override { return "from the run's text"; }
  bool takes_text() const override { return true; }

  absl::Status Prepare(const RunSettings& settings,
                       const std::vector<uint32_t>&) override {
    if (!settings.leased_data)
      return absl::InvalidArgumentError(
          "this run has no data.text, so the worker needs --shard");
    options_.seq_len = settings.train.seq_len;
    options_.vocab = static_cast<uint64_t>(settings.model.vocab);
    options_.seed = settings.seed;
    masked_ = settings.document_end >= 0;
    data_.Use({}, options_);
    return absl::OkStatus();
  }

  absl::StatusOr<TextReport> FollowText(const DataView& view) override {
    ASSIGN_OR_RETURN(TextReport report, feeder_.Want(view.shards));
    std::set<uint32_t> ready, needed;
    for (const TextShard& shard : report.ready) ready.insert(shard.piece);
    // After a lost disk, the later grants may still wait for their shards.
    std::vector<DataGrant> grants;
    for (const DataGrant& grant : view.grants) {
      if (!std::ranges::all_of(grant.ranges, [&](const DataRange& range) {
            return ready.contains(range.file);
          }))
        break;
      grants.push_back(grant);
      for (const DataRange& range : grant.ranges) needed.insert(range.file);
    }
    for (const uint32_t piece : needed) {
      if (open_.contains(piece)) continue;
      ASSIGN_OR_RETURN(
          TokenFile file,
          TokenFile::Open(fs_, JoinPath(dir_, TextShardName(piece)),
                          kTextShardFormat));
      data_.Add(piece, std::move(file), feeder_.DigestOf(piece));
    }
    data_.SetGrants(grants);
    for (const uint32_t piece : std::exchange(open_, needed)) {
      if (!needed.contains(piece)) data_.Remove(piece);
    }
    return report;
  }

  bool Has(uint64_t cursor, int64_t windows) const override {
    return data_.Has(cursor, static_cast<uint64_t>(windows));
  }

  absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) override {
    Batch batch = Shaped(windows);
    ASSIGN_OR_RETURN(batch.ids,
                     data_.Next(cursor, static_cast<uint64_t>(windows),
                                masked_ ? &batch.ends : nullptr));
    return batch;
  }

  // Any ids time a step, so the probe need not wait for text.
  absl::StatusOr<Batch> Sample(int64_t windows) override {
    Batch batch = Shaped(windows);
    for (int64_t i = 0; i < windows * batch.ids_per_window; ++i)
      batch.ids.push_back(static_cast<int32_t>(i % options_.vocab));
    return batch;
  }

 private:
  Batch Shaped(int64_t windows) const {
    Batch batch;
    batch.windows = windows;
    batch.ids_per_window = int64_t{options_.seq_len} + 1;
    return batch;
  }

  FileSystem* const fs_;
  const std::string dir_;
  ShardFeeder feeder_;
  DatasetOptions options_;
  bool masked_ = false;
  LeasedDataset data_;
  std::set<uint32_t> open_;  // The pieces in `data_`.
};

}  // namespace

std::unique_ptr<BatchSource> OpenRunText(const FeederOptions& options) {
  return std::make_unique<TextBatches>(options);
}

}  // namespace diloco
