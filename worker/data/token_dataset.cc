// Implements token_dataset.h.
#include "worker/data/token_dataset.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/data/permutation.h"

namespace diloco {
namespace {

absl::Status CheckIds(const TokenShard& shard, uint64_t vocab) {
  const TokenFile::Scan& scan = shard.scan;
  const std::string id = "token id " + shard.DescribeMaxId();
  if (shard.max_id >= vocab) {
    return absl::InvalidArgumentError(absl::StrCat(
        shard.path(), ": ", id, ", the model's vocabulary has ", vocab,
        scan.likely_width != 0
            ? "; " + shard.file.WidthAdvice(scan, "dtype")
            : ": tokenize the text again with the run's tokenizer"));
  }
  // The halves of wide ids pass for ids, so only a manifest overrules the scan.
  if (scan.looks_wider && shard.tokenizer_size == 0) {
    return absl::InvalidArgumentError(absl::StrCat(
        shard.path(), ": ", shard.file.WidthAdvice(scan, "dtype"),
        scan.likely_width == 4 ? "; if uint16 is right, state that with "
                                 "`dilococtl data index --dtype uint16`"
                               : ""));
  }
  WarnOfWidth(shard.file, scan);
  if (shard.tokenizer_size > 0 && shard.max_id >= shard.tokenizer_size) {
    DILOCO_LOG(WARNING) << "shard " << shard.path() << ": " << id
                        << " is above the tokenizer's size "
                        << shard.tokenizer_size << ", the model has " << vocab
                        << " rows";
  }
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<TokenDataset> TokenDataset::FromShards(
    std::vector<TokenShard> shards, const DatasetOptions& options) {
  DILOCO_CHECK(!shards.empty() && options.seq_len >= 1 && options.vocab >= 1);
  const uint64_t seq_len = options.seq_len;
  TokenDataset dataset(options);
  absl::Status too_short;
  bool warned = false;
  for (TokenShard& shard : shards) {
    if (shard.eos_id == options.document_end && !shard.split_warning.empty() &&
        !std::exchange(warned, true)) {
      DILOCO_LOG(WARNING) << "shard " << shard.path() << ": "
                          << shard.split_warning;
    }
    RETURN_IF_ERROR(CheckTokenizerOfShard(shard.path(), shard.made_with,
                                          options.tokenizers));
    const uint64_t tokens = shard.file.tokens();
    if (tokens < seq_len + 1) {
      too_short = absl::InvalidArgumentError(absl::StrCat(
          shard.path(), ": ", tokens, " tokens, one sequence of seq_len ",
          seq_len, " needs ", seq_len + 1, ": use a longer text"));
      if (shards.size() > 1) {
        DILOCO_LOG(WARNING) << "skipping a shard: " << too_short.message();
      }
      continue;
    }
    RETURN_IF_ERROR(CheckIds(shard, options.vocab));
    dataset.tokens_ += tokens;
    dataset.windows_ += (tokens - 1) / seq_len;
    dataset.ends_.push_back(dataset.windows_);
    dataset.files_.push_back(std::move(shard.file));
  }
  if (dataset.files_.empty()) return too_short;
  return dataset;
}

absl::Status TokenDataset::ReadWindow(uint64_t index, absl::Span<int32_t> out,
                                      std::vector<uint8_t>* ends) const {
  const auto end = std::upper_bound(ends_.begin(), ends_.end(), index);
  const uint64_t before = end == ends_.begin() ? 0 : *(end - 1);
  const TokenFile& file = files_[static_cast<size_t>(end - ends_.begin())];
  return file.ReadFor(options_.vocab, (index - before) * options_.seq_len, out,
                      ends);
}

absl::StatusOr<std::vector<int32_t>> TokenDataset::Next(
    uint64_t cursor, uint64_t count, std::vector<uint8_t>* ends) const {
  const uint64_t width = options_.seq_len + uint64_t{1};
  std::vector<int32_t> ids(count * width);
  std::optional<Permutation> order;
  uint64_t epoch = 0;
  for (uint64_t i = 0; i < count; ++i) {
    if (!order.has_value() || EpochOf(cursor + i) != epoch) {
      epoch = EpochOf(cursor + i);
      order.emplace(windows_, options_.seed, epoch);
    }
    RETURN_IF_ERROR(ReadWindow(order->At((cursor + i) % windows_),
                               absl::MakeSpan(ids).subspan(i * width, width),
                               ends));
  }
  return ids;
}

absl::StatusOr<std::vector<int32_t>> TokenDataset::InOrder(
    uint64_t first, uint64_t count) const {
  if (first > windows_ || count > windows_ - first) {
    return absl::OutOfRangeError(absl::StrCat(path(), ": windows ", first,
                                              " to ", first + count,
                                              ", there are ", windows_));
  }
  const uint64_t width = options_.seq_len + uint64_t{1};
  std::vector<int32_t> ids(count * width);
  for (uint64_t i = 0; i < count; ++i) {
    RETURN_IF_ERROR(ReadWindow(first + i,
                               absl::MakeSpan(ids).subspan(i * width, width),
                               /*ends=*/nullptr));
  }
  return ids;
}

}  // namespace diloco
