// Downloads, applies and verifies new versions of the global model.
#ifndef WORKER_RUNTIME_VERSIONS_H_
#define WORKER_RUNTIME_VERSIONS_H_

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "worker/runtime/job.h"
#include "worker/runtime/session.h"

namespace diloco {

class Inbox {
 public:
  explicit Inbox(AgentSession& session) : s_(session) {}

  // Drops all downloads.
  void Reset() {
    copies_ = std::vector<Copy>(s_.layout.fragments.size());
    from_seed_.reset();
    built_elements_ = 0;
  }

  // Replaces a missing fragment by its newest version. It first builds all the
  // missing fragments that follow from the seed.
  absl::Status Pull(uint32_t fragment, const RunView& view);
  // Downloads the files that lead to the newest version, unless a background
  // job has done so.
  absl::Status FetchChanges(uint32_t fragment);
  // Applies the files of FetchChanges, which must have succeeded. Returns
  // DATA_LOSS if the result differs from the published version.
  absl::Status ApplyChanges(uint32_t fragment, bool carry);

  // Starts background downloads of new versions, if the run overlaps or
  // pipelines its transfers.
  void StartJobs(const RunView& view);
  // Returns a function that starts them during the next step, or null unless
  // that step overlaps a sync. A long step would otherwise delay the download.
  std::function<void(const RunView&)> Prefetcher();
  // Returns whether the worker is downloading the results of rounds that it has
  // missed.
  bool IsCatchingUp(const RunView& view) const;
  absl::Status CollectJob(uint32_t fragment, Leaving leaving);
  void EndJob(uint32_t fragment) { copies_[fragment] = {}; }
  bool busy(uint32_t fragment) const {
    return copies_[fragment].fetching != nullptr;
  }

 private:
  struct Fetched {
    RemoteFile file;
    std::string path;
    // The anchor's digest after this change, if a job has computed it.
    std::optional<Digest> digest_after = std::nullopt;
    // The file as that job opened and verified it.
    std::shared_ptr<const PartReader> opened = nullptr;
  };
  struct Fetching {
    absl::StatusOr<std::vector<Fetched>> files;
    absl::Duration taken;
    Instant ended;
  };
  struct Copy {
    std::unique_ptr<Job<Fetching>> fetching;
    // The downloaded files, which start from the version held.
    std::optional<std::vector<Fetched>> fetched;
  };

  // Downloads a file into the scratch directory, and returns its path.
  absl::StatusOr<std::string> Fetch(const Digest& digest, uint64_t bytes,
                                    const std::string& name) const;
  // Downloads the files that lead from `have` to the newest version, a few at
  // a time unless `threads` is null. `named` is the only such file, if the view
  // has named it. Any thread may call it.
  Fetching FetchFiles(uint32_t fragment, std::optional<uint64_t> have,
                      std::optional<RemoteFile> named, Threads* threads) const;
  void StartJob(uint32_t fragment, Threads* threads,
                const std::optional<RemoteFile>& named = std::nullopt);
  absl::Status FinishJob(uint32_t fragment);
  absl::StatusOr<PartReader> Open(uint32_t fragment,
                                  const std::string& path) const;
  // Computes the next version's digest in advance, to spare the training
  // thread. Any thread may call it.
  void HashAhead(uint32_t fragment, std::vector<Fetched>& files) const;
  Values SeededValues(uint32_t fragment) const;
  // Returns whether the fragment's newest version follows from the seed.
  bool CanBuild(uint32_t fragment, const RunView& view);
  // Returns whether the seed has led to the `published` digest.
  absl::StatusOr<bool> Build(uint32_t fragment, const Digest& published);
  absl::Status BuildMissing(const RunView& view);
  // Scales the time of the model's first download to that of a sync.
  void EstimateSync(uint32_t fragment, const Fetching& fetching);
  // Reports that estimate, once the worker holds the whole model.
  void ReportExpectedSync();
  void NoteFetch(uint32_t fragment, const Fetching& fetching);
  absl::Status ApplyFile(uint32_t fragment, const Fetched& fetched,
                         const MergeEffect& effect);

  AgentSession& s_;
  std::vector<Copy> copies_;  // One for each fragment.
  std::map<uint32_t, double> apply_seconds_;
  double expected_sync_ = 0;  // Seconds, estimated from the first download.
  std::optional<bool> from_seed_;  // Whether the run began there, if known.
  // The elements that were built from the seed instead of being downloaded.
  int64_t built_elements_ = 0;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_VERSIONS_H_
