#include "worker/data/leased_dataset.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/data/open_files.h"
#include "worker/data/token_shard.h"

namespace diloco {
namespace {

// Of all files together, to be compared with their digests: some seconds.
constexpr uint64_t kComparedBytes = uint64_t{2} << 30;
// Of each file: enough to tell a wrong width.
constexpr uint64_t kLookedAtIds = 4096;

}  // namespace

absl::StatusOr<LeasedDataset> LeasedDataset::Open(FileSystem* fs,
                                                  const std::string& dir) {
  const std::string path = JoinPath(dir, kManifestName);
  LeasedDataset data;
  data.dir_ = dir;
  ASSIGN_OR_RETURN(data.manifest_, ReadManifest(fs, path));
  size_t listed = 0;
  uint64_t compared = 0;
  for (const DatasetManifest::Shard& shard : data.manifest_.shards) {
    if (shard.split != "train") continue;
    ++listed;
    const std::string name = JoinPath(dir, shard.file);
    if (!fs->Exists(name)) continue;
    absl::StatusOr<Digest> digest = Digest::FromHex(shard.digest);
    if (!digest.ok()) {
      return absl::InvalidArgumentError(
          absl::StrCat(path, ": the digest of ", shard.file,
                       " is invalid: ", digest.status().message()));
    }
    RETURN_IF_ERROR(CheckOpenFileLimit(data.manifest_.shards.size()));
    ASSIGN_OR_RETURN(TokenFile file,
                     TokenFile::Open(fs, name, data.manifest_.dtype));
    if (file.file_bytes() != shard.file_bytes ||
        file.tokens() != shard.tokens) {
      return absl::InvalidArgumentError(
          absl::StrCat(name, ": ", kManifestName, " states ", shard.file_bytes,
                       " bytes with ", shard.tokens, " tokens, the file has ",
                       file.file_bytes(), " with ", file.tokens()));
    }
    if (compared + shard.file_bytes <= kComparedBytes) {
      compared += shard.file_bytes;
      ASSIGN_OR_RETURN(const Digest found, file.ComputeDigest());
      if (found != *digest) {
        return absl::InvalidArgumentError(
            absl::StrCat(name, " has the digest ", found.Short(), ", ",
                         kManifestName, " states ", digest->Short(),
                         ": it was damaged or replaced; copy it again, or "
                         "index the directory again for another run"));
      }
    }
    ASSIGN_OR_RETURN(const TokenFile::Scan scan, file.ScanIds(kLookedAtIds));
    WarnOfWidth(file, scan);
    data.files_.push_back({std::move(file), *digest, shard.max_id, 0});
  }
  if (data.files_.empty()) {
    return absl::InvalidArgumentError(
        absl::StrCat(path, ": none of the ", listed,
                     " training files that it lists is in ", dir));
  }
  return data;
}

std::vector<Digest> LeasedDataset::digests() const {
  std::vector<Digest> digests;
  for (const File& file : files_) digests.push_back(file.digest);
  return digests;
}

uint64_t LeasedDataset::tokens() const {
  uint64_t tokens = 0;
  for (const File& file : files_) tokens += file.file.tokens();
  return tokens;
}

uint32_t LeasedDataset::max_id() const {
  uint32_t max = 0;
  for (const File& file : files_) max = std::max(max, file.max_id);
  return max;
}

void LeasedDataset::Use(const std::vector<uint32_t>& numbers,
                        const DatasetOptions& options) {
  options_ = options;
  by_number_.clear();
  for (size_t i = 0; i < files_.size(); ++i) {
    files_[i].windows = WindowsOf(files_[i].file.tokens(), options.seq_len);
    if (i < numbers.size() && numbers[i] > 0) by_number_[numbers[i] - 1] = i;
  }
}

void LeasedDataset::Add(uint32_t index, TokenFile file, const Digest& digest) {
  const uint64_t windows = WindowsOf(file.tokens(), options_.seq_len);
  by_number_[index] = files_.size();
  files_.push_back({std::move(file), digest, 0, windows});
}

void LeasedDataset::Remove(uint32_t index) {
  const size_t at = by_number_.extract(index).mapped();
  files_.erase(files_.begin() + static_cast<ptrdiff_t>(at));
  for (auto& [other, place] : by_number_) place -= place > at ? 1 : 0;
}

const LeasedDataset::File* LeasedDataset::FindFile(uint32_t index) const {
  const auto found = by_number_.find(index);
  return found == by_number_.end() ? nullptr : &files_[found->second];
}

void LeasedDataset::SetGrants(const std::vector<DataGrant>& grants) {
  std::vector<Granted> kept;
  for (const DataGrant& grant : grants) {
    const auto same = std::find_if(
        granted_.begin(), granted_.end(),
        [&](const Granted& known) { return known.grant == grant; });
    if (same != granted_.end()) {
      kept.push_back(std::move(*same));
      same->grant = DataGrant{};
      continue;
    }
    Granted& added = kept.emplace_back();
    added.grant = grant;
    std::vector<uint32_t> drawn(grant.ranges.size(), 0);
    for (const uint8_t range : DrawingOrder(grant)) {
      added.places.push_back({range, drawn[range]++});
    }
    for (const DataRange& range : grant.ranges) {
      const File* file = FindFile(range.file);
      // One that it does not have is found out when it is read.
      added.orders.emplace_back(
          file == nullptr ? 1 : std::max<uint64_t>(1, file->windows),
          file == nullptr ? 0 : SeedFor(options_.seed, file->digest),
          range.epoch);
    }
  }
  granted_ = std::move(kept);
}

bool LeasedDataset::Has(uint64_t cursor, uint64_t count) const {
  return !granted_.empty() && cursor >= granted_.front().grant.first &&
         cursor + count <= EndOf(granted_.back().grant);
}

absl::Status LeasedDataset::ReadWindow(const File& file, uint64_t index,
                                       absl::Span<int32_t> out,
                                       std::vector<uint8_t>* ends) const {
  return file.file.ReadFor(options_.vocab, index * options_.seq_len, out, ends);
}

absl::StatusOr<std::vector<int32_t>> LeasedDataset::Next(
    uint64_t cursor, uint64_t count, std::vector<uint8_t>* ends) const {
  DILOCO_CHECK(Has(cursor, count)) << cursor << " " << count;
  const uint64_t width = options_.seq_len + uint64_t{1};
  std::vector<int32_t> ids(count * width);
  auto granted = std::upper_bound(
      granted_.begin(), granted_.end(), cursor,
      [](uint64_t at, const Granted& of) { return at < of.grant.first; });
  --granted;
  for (uint64_t i = 0; i < count; ++i) {
    while (cursor + i >= EndOf(granted->grant)) ++granted;
    const Granted::Place& place =
        granted->places[cursor + i - granted->grant.first];
    const DataRange& range = granted->grant.ranges[place.range];
    const File* file = FindFile(range.file);
    if (file == nullptr || range.first + place.index >= file->windows) {
      return absl::InvalidArgumentError(absl::StrCat(
          dir_, ": the coordinator leased sequence ", range.first + place.index,
          " of the run's training file ", range.file + 1, ", but ",
          file == nullptr
              ? "it is not here"
              : absl::StrCat(file->file.path(), " has ", file->windows)));
    }
    const Permutation& order = granted->orders[place.range];
    RETURN_IF_ERROR(ReadWindow(*file, order.At(range.first + place.index),
                               absl::MakeSpan(ids).subspan(i * width, width),
                               ends));
  }
  return ids;
}

absl::StatusOr<std::vector<int32_t>> LeasedDataset::Sample(
    uint64_t count) const {
  const uint64_t width = options_.seq_len + uint64_t{1};
  std::vector<int32_t> ids(count * width);
  const auto used = std::find_if(
      by_number_.begin(), by_number_.end(),
      [this](const auto& entry) { return files_[entry.second].windows > 0; });
  if (used == by_number_.end()) {
    return absl::InvalidArgumentError(absl::StrCat(
        dir_,
        ": none of the run's training files on this worker has a sequence of ",
        width, " tokens"));
  }
  const File& file = files_[used->second];
  for (uint64_t i = 0; i < count; ++i) {
    RETURN_IF_ERROR(ReadWindow(file, i % file.windows,
                               absl::MakeSpan(ids).subspan(i * width, width),
                               /*ends=*/nullptr));
  }
  return ids;
}

}  // namespace diloco
