// The training files that a dataset.json lists and that lie beside it, as the
// source of what a coordinator leases. Used by the worker's shard_source.
//
//   ASSIGN_OR_RETURN(auto data, LeasedDataset::Open(fs, "kjv"));
//   offer data.digests() at join; data.Use(numbers, {...});
//   data.SetGrants(view.grants);
//   ASSIGN_OR_RETURN(auto ids, data.Next(cursor, 8));  // 8 x (seq_len + 1) ids
//
// A window's place in its file is Permutation(windows, key, epoch).At(place),
// the key of the run's seed and the file's digest: the same wherever it lies.
#ifndef WORKER_DATA_LEASED_DATASET_H_
#define WORKER_DATA_LEASED_DATASET_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/data/data_range.h"
#include "common/data/dataset_manifest.h"
#include "common/data/permutation.h"
#include "common/data/token_file.h"
#include "common/io/file_system.h"
#include "worker/data/token_dataset.h"

namespace diloco {

// Const calls may meet each other; no other call may meet any.
class LeasedDataset {
 public:
  // Maps the files; those that are not there are left out. The first 2 GiB of
  // them are read and compared with their digests, the others' sizes alone.
  // INVALID_ARGUMENT when there is no dataset.json, none of its training files
  // is there, or one is not what it states.
  static absl::StatusOr<LeasedDataset> Open(FileSystem* fs,
                                            const std::string& dir);

  std::vector<Digest> digests() const;  // As the dataset.json states them.
  size_t files() const { return files_.size(); }
  uint64_t tokens() const;
  uint32_t max_id() const;  // As stated.
  const std::string& dir() const { return dir_; }
  const DatasetManifest& manifest() const { return manifest_; }
  // The path of file i.
  const TokenFile& file(size_t i) const { return files_[i].file; }

  // `numbers`: that of each file in the run, from 1 on; 0: not in it.
  void Use(const std::vector<uint32_t>& numbers, const DatasetOptions& options);
  // A dataset that was not opened gets the run's files one by one. No grant may
  // need a file while that is added or removed.
  LeasedDataset() = default;
  void Add(uint32_t index, TokenFile file, const Digest& digest);
  void Remove(uint32_t index);
  // What may be drawn from now on; grants follow each other.
  void SetGrants(const std::vector<DataGrant>& grants);
  // Whether windows [cursor, cursor + count) of the stream are leased.
  bool Has(uint64_t cursor, uint64_t count) const;

  // Those windows, which it must have. INVALID_ARGUMENT: an id that the model
  // does not have (file and position), or a file that the run's has and this
  // worker does not. DATA_LOSS, and `ends`, as of TokenFile::ReadFor.
  absl::StatusOr<std::vector<int32_t>> Next(
      uint64_t cursor, uint64_t count,
      std::vector<uint8_t>* ends = nullptr) const;
  // The first windows of a file of the run: something to time steps with.
  absl::StatusOr<std::vector<int32_t>> Sample(uint64_t count) const;

 private:
  struct File {
    TokenFile file;
    Digest digest;
    uint32_t max_id = 0;
    uint64_t windows = 0;
  };
  // A grant with the order that it is drawn in.
  struct Granted {
    DataGrant grant;
    struct Place {
      uint32_t range = 0;
      uint32_t index = 0;  // Within the range.
    };
    std::vector<Place> places;
    std::vector<Permutation> orders;  // By range; empty without the file.
  };

  absl::Status ReadWindow(const File& file, uint64_t index,
                          absl::Span<int32_t> out,
                          std::vector<uint8_t>* ends) const;
  const File* FindFile(uint32_t index) const;  // By that of the run.

  std::string dir_;
  DatasetManifest manifest_;
  std::vector<File> files_;
  DatasetOptions options_;
  std::map<uint32_t, size_t> by_number_;  // Index in the run to files_.
  std::vector<Granted> granted_;
};

}  // namespace diloco

#endif  // WORKER_DATA_LEASED_DATASET_H_
