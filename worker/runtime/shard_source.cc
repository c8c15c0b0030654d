#include "worker/runtime/shard_source.h"

#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/data/dataset_manifest.h"
#include "common/data/draw_plan.h"
#include "common/data/fingerprint.h"
#include "common/data/split_names.h"
#include "common/data/token_files.h"
#include "common/io/digest.h"
#include "common/text/document_encoder.h"
#include "worker/data/leased_dataset.h"
#include "worker/data/token_dataset.h"

namespace diloco {
namespace {

DatasetOptions OptionsOf(const RunSettings& settings) {
  DatasetOptions options;
  options.seq_len = settings.train.seq_len;
  options.vocab = static_cast<uint64_t>(settings.model.vocab);
  options.seed = settings.seed;
  options.tokenizers = settings.tokenizers;
  options.document_end = settings.document_end;
  return options;
}

Batch EmptyBatch(int64_t windows, uint32_t seq_len) {
  Batch batch;
  batch.windows = windows;
  batch.ids_per_window = int64_t{seq_len} + 1;
  return batch;
}

absl::Status AddToOffer(const TokenFile& file, OfferedSource& offer) {
  // So many tokens tell texts apart, and a file that has grown keeps them.
  constexpr uint64_t kFingerprinted = 4096;
  std::vector<int32_t> ids(std::min(kFingerprinted, file.tokens()));
  RETURN_IF_ERROR(file.Read(0, absl::MakeSpan(ids)));
  offer.files.push_back(FingerprintOfIds(ids));
  offer.tokens.push_back(file.tokens());
  return absl::OkStatus();
}

// A worker's own shards: of one source, or of several that it mixes.
class ShardSource final : public BatchSource {
 public:
  struct Part {
    OfferedSource offer;
    std::vector<TokenShard> shards;
  };

  ShardSource(std::vector<Part> parts, std::string worker)
      : worker_(std::move(worker)), parts_(std::move(parts)) {
    std::string names;
    std::string largest;
    size_t files = 0;
    for (const Part& part : parts_) {
      absl::StrAppend(&names, names.empty() ? "" : " + ", part.offer.name);
      offers_.push_back(part.offer);
      files += part.shards.size();
    }
    for (const Part& part : parts_) {
      for (const TokenShard& shard : part.shards) {
        tokens_ += shard.file.tokens();
        if (shard.max_id < max_token_) continue;
        max_token_ = shard.max_id;
        largest =
            absl::StrCat(shard.DescribeMaxId(),
                         files > 1 ? absl::StrCat(" of ", shard.path()) : "");
      }
    }
    description_ = absl::StrCat(
        names, " (", files > 1 ? absl::StrCat(files, " files, ") : "", tokens_,
        " tokens, the largest id ", largest, ")");
  }

  uint64_t tokens() const override { return tokens_; }
  uint32_t max_token() const override { return max_token_; }
  std::string Describe() const override { return description_; }
  std::vector<OfferedSource> sources() const override { return offers_; }
  void SetStages(const std::vector<DataStage>& stages) override {
    plan_.emplace(stages);
  }
  absl::Status Prepare(const RunSettings& settings,
                       const std::vector<uint32_t>&) override {
    if (settings.leased_data) {
      return absl::InvalidArgumentError(
          absl::StrCat(description_,
                       ": this run leases the sequences of its training files "
                       "(data.assignment): remove `shard` and `mixture` from "
                       "the worker's file, so that the files in data_dir's ",
                       kManifestName, " are offered"));
    }
    seq_len_ = settings.train.seq_len;
    masked_ = settings.document_end >= 0;
    DatasetOptions options = OptionsOf(settings);
    options.seed = WorkerSeed(settings.seed, worker_);
    for (Part& part : parts_) {
      ASSIGN_OR_RETURN(TokenDataset data, TokenDataset::FromShards(
                                              std::move(part.shards), options));
      data_.push_back(std::move(data));
    }
    parts_.clear();
    SetStages({MakeStage(offers_, seq_len_, options.seed)});
    return absl::OkStatus();
  }
  absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) override {
    Batch batch = EmptyBatch(windows, seq_len_);
    std::vector<uint8_t>* const ends = masked_ ? &batch.ends : nullptr;

    batch.ids.reserve(static_cast<size_t>(windows) * (seq_len_ + 1));
    for (int64_t i = 0; i < windows; ++i) {
      const MixedOrder::Place place =
          plan_->At(cursor + static_cast<uint64_t>(i));
      ASSIGN_OR_RETURN(const std::vector<int32_t> window,
                       data_[place.source].Next(place.index, 1, ends));
      batch.ids.insert(batch.ids.end(), window.begin(), window.end());
    }
    return batch;
  }

 private:
  const std::string worker_;
  uint64_t tokens_ = 0;
  uint32_t max_token_ = 0;
  std::string description_;
  std::vector<Part> parts_;  // Until Prepare.
  std::vector<TokenDataset> data_;
  std::vector<OfferedSource> offers_;
  std::optional<DrawPlan> plan_;
  uint32_t seq_len_ = 0;
  bool masked_ = false;  // Documents do not see each other.
};

class DirectorySource final : public BatchSource {
 public:
  DirectorySource(FileSystem* fs, LeasedDataset data, std::string worker,
                  std::vector<OfferedSource> offers)
      : fs_(fs),
        worker_(std::move(worker)),
        offers_(std::move(offers)),
        data_(std::move(data)) {}

  uint64_t tokens() const override { return data_.tokens(); }
  uint32_t max_token() const override { return data_.max_id(); }
  std::string Describe() const override {
    return absl::StrCat(data_.dir(), " (", data_.files(), " training files, ",
                        data_.tokens(), " tokens, the largest id ",
                        data_.max_id(), ")");
  }
  std::vector<Digest> files() const override { return data_.digests(); }
  std::vector<OfferedSource> sources() const override { return offers_; }
  void SetStages(const std::vector<DataStage>& stages) override {
    if (own_ != nullptr) own_->SetStages(stages);
  }
  absl::Status Prepare(const RunSettings& settings,
                       const std::vector<uint32_t>& numbers) override {
    seq_len_ = settings.train.seq_len;
    masked_ = settings.document_end >= 0;
    if (settings.leased_data) {
      data_.Use(numbers, OptionsOf(settings));
      return absl::OkStatus();
    }
    if (data_.files() > 1) {
      return absl::InvalidArgumentError(absl::StrCat(
          Describe(),
          ": in this run every worker draws from one shard of its "
          "own (data.assignment: local): name it as `shard` in the worker's "
          "file"));
    }
    ASSIGN_OR_RETURN(own_, OpenShardSource(fs_, data_.file(0).path(),
                                           data_.manifest().dtype, worker_));
    return own_->Prepare(settings, numbers);
  }
  void SetGrants(const std::vector<DataGrant>& grants) override {
    if (own_ == nullptr) data_.SetGrants(grants);
  }
  bool Has(uint64_t cursor, int64_t windows) const override {
    return own_ != nullptr || data_.Has(cursor, static_cast<uint64_t>(windows));
  }
  absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) override {
    if (own_ != nullptr) return own_->Read(cursor, windows);
    Batch batch = EmptyBatch(windows, seq_len_);
    ASSIGN_OR_RETURN(batch.ids,
                     data_.Next(cursor, static_cast<uint64_t>(windows),
                                masked_ ? &batch.ends : nullptr));
    return batch;
  }
  absl::StatusOr<Batch> Sample(int64_t windows) override {
    if (own_ != nullptr) return own_->Sample(windows);
    Batch batch = EmptyBatch(windows, seq_len_);
    ASSIGN_OR_RETURN(batch.ids, data_.Sample(static_cast<uint64_t>(windows)));
    return batch;
  }

 private:
  FileSystem* const fs_;
  const std::string worker_;
  const std::vector<OfferedSource> offers_;
  LeasedDataset data_;
  std::unique_ptr<BatchSource> own_;  // Where nothing is leased.
  uint32_t seq_len_ = 0;
  bool masked_ = false;  // As of ShardSource.
};

}  // namespace

absl::StatusOr<std::unique_ptr<BatchSource>> OpenShardSource(
    FileSystem* fs, const std::string& path, TokenFormat format,
    const std::string& worker) {
  return OpenMixedSource(fs, {{path, 1}}, format, worker);
}

absl::StatusOr<std::unique_ptr<BatchSource>> OpenMixedSource(
    FileSystem* fs, const Weights& mixture, TokenFormat format,
    const std::string& worker, const std::string& name) {
  std::vector<ShardSource::Part> parts;
  std::string made_with;
  for (const auto& [path, weight] : mixture) {
    std::vector<std::string> paths = {path};
    if (!fs->Exists(path)) {
      ASSIGN_OR_RETURN(paths, FindTokenFiles(fs, path));
    }
    ASSIGN_OR_RETURN(std::vector<TokenShard> shards,
                     OpenTokenShards(fs, paths, format));
    // A pattern also matches what is kept for evaluation.
    const auto kept = [](const TokenShard& shard) { return shard.validation; };
    if (!std::all_of(shards.begin(), shards.end(), kept)) {
      std::erase_if(shards, kept);
    }
    paths.clear();
    for (const TokenShard& shard : shards) paths.push_back(shard.path());
    // A manifest has settled the split of each shard that it lists.
    const auto listed = [](const TokenShard& shard) {
      return shard.tokenizer_size > 0;
    };
    if (const std::string mixed = HeldOutWarning(paths);
        !mixed.empty() && !std::all_of(shards.begin(), shards.end(), listed)) {
      return absl::InvalidArgumentError(
          absl::StrCat(mixed, " of ", path,
                       "; narrow the pattern, or state the splits with "
                       "`dilococtl data index`"));
    }
    RETURN_IF_ERROR(CheckSameTokenizer(shards, &made_with));
    OfferedSource offer = {name.empty() ? path : name, weight};
    for (const TokenShard& shard : shards)
      RETURN_IF_ERROR(AddToOffer(shard.file, offer));
    parts.push_back({std::move(offer), std::move(shards)});
  }
  return std::make_unique<ShardSource>(std::move(parts), worker);
}

absl::StatusOr<std::unique_ptr<BatchSource>> OpenDirectorySource(
    FileSystem* fs, const std::string& dir, const std::string& worker) {
  ASSIGN_OR_RETURN(LeasedDataset data, LeasedDataset::Open(fs, dir));
  std::vector<OfferedSource> offers;
  if (data.files() == 1) {
    offers.push_back({data.file(0).path()});
    RETURN_IF_ERROR(AddToOffer(data.file(0), offers.back()));
  }
  return std::make_unique<DirectorySource>(fs, std::move(data), worker,
                                           std::move(offers));
}

}  // namespace diloco
