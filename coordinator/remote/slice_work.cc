#include "coordinator/remote/slice_work.h"

#include <algorithm>
#include <optional>
#include <set>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/tensor/sketch.h"
#include "coordinator/remote/run_task.h"
#include "coordinator/remote/task_queue.h"
#include "coordinator/store/fact_codec.h"

namespace diloco {
namespace {

// A coordinator's machine is smaller than an aggregator's.
constexpr int kOwnLoops = kTaskLoops / 2;
// For so long after the last aggregator has gone, that counts as trouble.
constexpr absl::Duration kMissAggregators = absl::Minutes(10);

// The coordinator's own attempt is among these.
constexpr int kAttemptsToRecompute = 4;

bool RejectsSlice(const v1::TaskResult& result) {
  const absl::Status status = StatusOfResult(result);
  return IsLoss(status) || absl::IsInvalidArgument(status);
}

// The tasks need the tensors only to tell buffers apart.
SlicedRound WithoutPlainTensors(SlicedRound round) {
  if (std::ranges::none_of(round.tensors, &MergeTensor::buffer))
    round.tensors.clear();
  return round;
}

void PutLink(const SliceLink& link, v1::TaskInput* input) {
  input->set_url(link.url);
  input->set_bytes(link.bytes);
  input->set_digest(link.digest.ToBytes());
}

v1::Task TaskOn(const PartHeader& whole, size_t index) {
  v1::Task task;
  task.set_fragment(whole.fragment);
  task.set_fragment_elements(whole.elements);
  task.set_slice(index);
  return task;
}

// The manifests of the new version, still without digests.
std::array<SliceManifest, 3> PlanFiles(const SlicedRound& round) {
  std::array<SliceManifest, 3> files = {round.theta, round.state, round.theta};
  SliceManifest& change = files[VersionPart::kChange];
  change.header.codec = round.down;
  for (size_t i = 0; i < change.slices.size(); ++i)
    change.slices[i].bytes = SliceBytes(change.header, i);
  for (const auto kind :
       {VersionPart::kTheta, VersionPart::kState, VersionPart::kChange}) {
    files[kind].directory = VersionPart{round.closed.fragment, round.version,
                                        round.closed.round, kind}
                                .Directory();
  }
  return files;
}

v1::Task AggregateTaskOf(Bucket& bucket, const SlicedRound& round,
                         const std::array<SliceManifest, 3>& files,
                         size_t index) {
  v1::Task task = TaskOn(round.theta.header, index);
  v1::AggregateTask& work = *task.mutable_aggregate();
  RoundClosed step;
  step.step = round.closed.step;
  const EncodedFact record = EncodeFact(step);
  work.set_record_type(record.type);
  work.set_record(record.payload);
  work.set_down(CodecName(round.down));
  for (const MergeTensor& tensor : round.tensors) {
    v1::AggregateTask::Tensor* added = work.add_tensors();
    added->set_elements(tensor.elements);
    added->set_buffer(tensor.buffer);
  }
  for (size_t i = 0; i < round.updates.size(); ++i) {
    v1::AggregateTask::Member* member = work.add_members();
    member->set_worker(round.closed.members[i].worker);
    member->set_weight(round.closed.members[i].weight);
    PutLink(round.updates[i].Link(bucket, index), member->mutable_slice());
  }
  PutLink(round.theta.Link(bucket, index), work.mutable_theta());
  PutLink(round.state.Link(bucket, index), work.mutable_state());
  const std::array outputs = {work.mutable_new_theta(),
                              work.mutable_new_state(), work.mutable_change()};
  for (size_t kind = 0; kind < files.size(); ++kind) {
    const std::string key = SliceObject(files[kind].directory, index, 0);
    outputs[kind]->set_create_url(
        bucket.CreateUrl(key, files[kind].slices[index].bytes));
    outputs[kind]->set_read_url(bucket.ReadUrl(key));
  }
  return task;
}

// The digests of the three outputs, and then those of the blocks.
absl::StatusOr<std::vector<Digest>> DigestsOfResult(
    const v1::TaskResult& result, int64_t frames) {
  RETURN_IF_ERROR(StatusOfResult(result));
  if (result.blocks_size() != frames)
    return absl::InternalError("a result lacks digests");
  std::vector<std::string> raw = {result.theta(), result.state(),
                                  result.change()};
  raw.insert(raw.end(), result.blocks().begin(), result.blocks().end());
  std::vector<Digest> digests;
  for (const std::string& bytes : raw) {
    ASSIGN_OR_RETURN(digests.emplace_back(), Digest::FromBytes(bytes));
  }
  return digests;
}

}  // namespace

struct SliceWork::Progress {
  const SlicedRound round;
  const bool published;  // The version is being computed again.
  const OnLoss on_loss = nullptr;
  const std::array<SliceManifest, 3> planned = PlanFiles(round);
  // mu_ guards the remaining fields.
  std::array<SliceManifest, 3> files = planned;
  std::vector<Digest> blocks =
      std::vector<Digest>(FrameCount(round.theta.header.elements));
  std::set<size_t> done = {};
  std::map<size_t, int> failures = {};
  absl::Status given_up = {};
};

SliceWork::SliceWork(Bucket& bucket, Clock* clock, Threads* threads,
                     const std::string& nonce, MetricsRegistry* metrics)
    : bucket_(bucket),
      threads_(threads),
      queue_(std::make_unique<TaskQueue>(clock, nonce, metrics)),
      stop_(threads),
      changed_(threads) {
  for (int i = 0; i < kOwnLoops; ++i)
    own_.push_back(
        threads->Start([this, i] { RunOwnTasks(i >= kAggregatingLoops); }));
  own_.push_back(threads->Start([this] {
    while (stop_.Pause(absl::Seconds(1))) queue_->Tick();
  }));
}

SliceWork::~SliceWork() { Stop(); }

void SliceWork::Stop() {
  stop_.Stop();
  queue_->Stop();
  {
    MutexLock lock(&mu_);
    changed_.SignalAll();
  }
  for (const auto& thread : std::exchange(own_, {})) thread->Join();
}

void SliceWork::RunOwnTasks(bool validate_only) {
  const SliceRoute route = {&bucket_.client(), threads_,
                            [this](uint64_t) { return !stop_.stopped(); }};
  Mutex mu;
  WaitPoint given(threads_);
  while (true) {
    bool answered = false;
    std::optional<v1::Task> task;
    queue_->Take({"", validate_only, [&](std::optional<v1::Task> next) {
                    MutexLock lock(&mu);
                    task = std::move(next);
                    answered = true;
                    given.Signal();
                    return true;
                  }});
    {
      MutexLock lock(&mu);
      while (!answered) given.Wait(&mu);
    }
    if (!task.has_value()) return;
    const v1::TaskResult result = RunTask(*task, route);
    if (stop_.stopped()) return;
    queue_->Finish("", result);
  }
}

void SliceWork::Validate(
    const SliceManifest& update, size_t index, bool sketch,
    const std::weak_ptr<void>& owner,
    const std::function<void(const absl::StatusOr<SliceFigures>&)>& done) {
  const SliceManifest::Entry slice = update.slices[index];
  const auto make =
      [this, owner, sketch, slice, index, whole = update.header,
       key = SliceObject(update.directory, index,
                         slice.attempt)]() -> std::optional<v1::Task> {
    if (owner.expired()) return std::nullopt;
    v1::Task task = TaskOn(whole, index);
    v1::ValidateTask& work = *task.mutable_validate();
    PutLink({bucket_.ReadUrl(key), slice.bytes, slice.digest},
            work.mutable_slice());
    work.set_codec(CodecName(whole.codec));
    work.set_sketch(sketch);
    return task;
  };
  const auto settle = [owner, sketch, done](const v1::TaskResult& result) {
    const std::shared_ptr<void> alive = owner.lock();
    if (alive == nullptr) return true;
    const absl::Status status = StatusOfResult(result);
    if (RejectsSlice(result)) {
      done(status);
      return true;
    }
    if (!status.ok() ||
        std::cmp_not_equal(result.sketch_size(), sketch ? kSketchSums : 0))
      return false;
    done(SliceFigures{result.max_abs(),
                      result.sum_squares(),
                      {result.sketch().begin(), result.sketch().end()}});
    return true;
  };
  queue_->Add({false, slice.bytes, make, settle, RejectsSlice});
}

void SliceWork::NoteFailure(const Progress& progress, size_t index,
                            const absl::Status& status) {
  const bool first = failing_.empty();
  failing_[index] = absl::StrCat(
      "the outer step of round ", progress.round.closed.round,
      " fails and is retried (", status.message(), ")",
      IsLoss(status)
          ? ". If this lasts and that object cannot be put right, run "
            "dilococtl rollback to an intact version"
          : "");
  if (first) {
    DILOCO_LOG(ERROR) << failing_[index];
  }
}

bool SliceWork::SettleSlice(Progress& progress, size_t index,
                            const v1::TaskResult& result) {
  const PartHeader slice = SliceHeader(progress.round.theta.header, index);
  const auto digests = DigestsOfResult(result, FrameCount(slice.elements));
  MutexLock lock(&mu_);
  if (progress.done.contains(index)) return true;
  if (!digests.ok()) {
    if (!progress.published) {
      NoteFailure(progress, index, digests.status());
      if (IsLoss(digests.status()) && progress.on_loss) {
        std::string in_the_way;
        for (const SliceManifest& file : progress.planned) {
          if (NamesSlice(digests.status(), file.directory, index))
            in_the_way = SliceObject(file.directory, index, 0);
        }
        progress.on_loss(index, in_the_way);
      }
    } else if (++progress.failures[index] == kAttemptsToRecompute) {
      progress.given_up.Update(digests.status());
      changed_.SignalAll();
    }
    return false;
  }
  for (size_t kind = 0; kind < progress.files.size(); ++kind)
    progress.files[kind].slices[index].digest = (*digests)[kind];
  std::copy(digests->begin() + std::ssize(progress.files), digests->end(),
            &progress.blocks[slice.first_element / kFrameElements]);
  progress.done.insert(index);
  if (!progress.published) failing_.erase(index);
  changed_.SignalAll();
  return true;
}

absl::StatusOr<SlicedVersion> SliceWork::Aggregate(SlicedRound round,
                                                   OnLoss on_loss) {
  std::set<size_t> all;
  while (all.size() < round.theta.slices.size()) all.insert(all.size());
  return Compute(
      std::make_shared<Progress>(Progress{WithoutPlainTensors(std::move(round)),
                                          false, std::move(on_loss)}),
      all);
}

absl::StatusOr<SlicedVersion> SliceWork::Recompute(
    SlicedRound round, const std::set<size_t>& slices) {
  return Compute(std::make_shared<Progress>(
                     Progress{WithoutPlainTensors(std::move(round)), true}),
                 slices);
}

absl::StatusOr<SlicedVersion> SliceWork::Compute(
    const std::shared_ptr<Progress>& progress, const std::set<size_t>& slices) {
  for (const size_t i : slices) {
    uint64_t bytes = progress->round.theta.slices[i].bytes +
                     progress->round.state.slices[i].bytes;
    for (const SliceManifest& update : progress->round.updates)
      bytes += update.slices[i].bytes;
    queue_->Add({true, bytes,
                 [this, progress, i]() -> std::optional<v1::Task> {
                   {
                     MutexLock lock(&mu_);
                     if (!progress->given_up.ok()) return std::nullopt;
                   }
                   return AggregateTaskOf(bucket_, progress->round,
                                          progress->planned, i);
                 },
                 [this, progress, i](const v1::TaskResult& result) {
                   return SettleSlice(*progress, i, result);
                 }});
  }
  MutexLock lock(&mu_);
  while (progress->done.size() < slices.size()) {
    RETURN_IF_ERROR(progress->given_up);
    if (stop_.stopped())
      return absl::CancelledError("the coordinator is stopping");
    changed_.Wait(&mu_);
  }
  return SlicedVersion{DigestOfBlocks(progress->blocks), progress->files};
}

std::string SliceWork::trouble() const {
  const absl::Duration silence = queue_->AggregatorSilence();
  std::string suspended = queue_->trouble();
  MutexLock lock(&mu_);
  if (!failing_.empty()) return failing_.begin()->second;
  if (!suspended.empty()) return suspended;
  if (silence < TaskQueue::kPresence || silence > kMissAggregators) return "";
  return "all aggregators have gone, so the coordinator does their work. Start "
         "them again";
}

}  // namespace diloco
