#include "worker/runtime/read_ahead.h"

#include <deque>
#include <utility>

#include "common/base/mutex.h"

namespace diloco {
namespace {

class AheadSource final : public BatchSource {
 public:
  AheadSource(std::unique_ptr<BatchSource> source, Threads* threads)
      : source_(std::move(source)), changed_(threads) {
    reader_ = threads->Start([this] { ReadOn(); });
  }
  ~AheadSource() override {
    {
      MutexLock lock(&mu_);
      stop_ = true;
      changed_.SignalAll();
    }
    reader_->Join();
  }

  uint64_t tokens() const override { return source_->tokens(); }
  uint32_t max_token() const override { return source_->max_token(); }
  std::string Describe() const override { return source_->Describe(); }
  std::vector<Digest> files() const override { return source_->files(); }
  std::vector<OfferedSource> sources() const override {
    return source_->sources();
  }
  // Reads and Has change nothing in the source, and may meet.
  bool Has(uint64_t cursor, int64_t windows) const override {
    return source_->Has(cursor, windows);
  }

  absl::Status Prepare(const RunSettings& settings,
                       const std::vector<uint32_t>& numbers) override {
    MutexLock lock(&mu_);
    DropAll();
    return source_->Prepare(settings, numbers);
  }
  void SetStages(const std::vector<DataStage>& stages) override {
    MutexLock lock(&mu_);
    DropAll();
    source_->SetStages(stages);
  }
  void SetGrants(const std::vector<DataGrant>& grants) override {
    MutexLock lock(&mu_);
    if (grants == grants_) return;
    grants_ = grants;
    const int64_t windows = windows_;
    DropAll();
    source_->SetGrants(grants);
    windows_ = windows;
    changed_.SignalAll();
  }
  absl::StatusOr<Batch> Sample(int64_t windows) override {
    MutexLock lock(&mu_);
    DropAll();
    return source_->Sample(windows);
  }

  absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) override {
    MutexLock lock(&mu_);
    if (cursor != next_ || windows != windows_) {
      DropAll();
      next_ = cursor;
      windows_ = windows;
    }
    while (ready_.empty() && reading_) changed_.Wait(&mu_);
    absl::StatusOr<Batch> batch;
    if (ready_.empty()) {
      batch = source_->Read(cursor, windows);
    } else {
      batch = std::move(ready_.front());
      ready_.pop_front();
    }
    next_ = cursor + static_cast<uint64_t>(windows);
    changed_.SignalAll();
    return batch;
  }

 private:
  // After it nobody else uses the source until `mu_` is free.
  void DropAll() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_) {
    windows_ = 0;
    while (reading_) changed_.Wait(&mu_);
    ready_.clear();
  }

  void ReadOn() {
    mu_.Lock();
    while (!stop_) {
      const uint64_t cursor =
          next_ + ready_.size() * static_cast<uint64_t>(windows_);
      const int64_t windows = windows_;
      if (windows == 0 || ready_.size() == kBatchesAhead ||
          !source_->Has(cursor, windows)) {
        changed_.Wait(&mu_);
        continue;
      }
      reading_ = true;
      mu_.Unlock();
      absl::StatusOr<Batch> batch = source_->Read(cursor, windows);
      mu_.Lock();
      reading_ = false;
      ready_.push_back(std::move(batch));
      changed_.SignalAll();
    }
    mu_.Unlock();
  }

  const std::unique_ptr<BatchSource> source_;
  Mutex mu_;
  WaitPoint changed_;
  std::vector<DataGrant> grants_;  // By the owner's thread only.
  // What is asked for next, and how many windows at a time; 0: not known.
  uint64_t next_ ABSL_GUARDED_BY(mu_) = 0;
  int64_t windows_ ABSL_GUARDED_BY(mu_) = 0;
  std::deque<absl::StatusOr<Batch>> ready_ ABSL_GUARDED_BY(mu_);  // From next_.
  bool reading_ ABSL_GUARDED_BY(mu_) = false;  // What follows `ready_`.
  bool stop_ ABSL_GUARDED_BY(mu_) = false;
  std::unique_ptr<Threads::Thread> reader_;
};

}  // namespace

std::unique_ptr<BatchSource> ReadAhead(std::unique_ptr<BatchSource> source,
                                       Threads* threads) {
  return std::make_unique<AheadSource>(std::move(source), threads);
}

}  // namespace diloco
