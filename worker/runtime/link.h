// Keeps a worker in touch with its coordinator: one thread watches, one beats.
// The agent's main thread reads the newest view and is woken when it changes.
#ifndef WORKER_RUNTIME_LINK_H_
#define WORKER_RUNTIME_LINK_H_

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/random_source.h"
#include "common/base/threads.h"
#include "worker/sync/trainer.h"
#include "worker/transport/coordinator_port.h"

namespace diloco {

// Thread-safe.
class Link {
 public:
  struct Options {
    CoordinatorPort* port = nullptr;  // Outlives the link, as `clock` does.
    Clock* clock = nullptr;
    Threads* threads = Threads::Real();
    RandomSource random_bytes = RandomBytes;  // For jitter.
    absl::Duration beat_every;
    // Polled: once true, this worker is to leave.
    std::function<bool()> stop_requested;
    // How long an upload may go on then.
    absl::Duration hand_in_time;
    absl::Duration give_up_after = absl::InfiniteDuration();
    // An optional callback for each view, and for the failure that ends the
    // link. It must not block.
    std::function<void(const absl::StatusOr<RunView>&)> on_news = nullptr;
  };
  explicit Link(Options options);
  ~Link();

  void Start();
  void Stop();

  // The newest view; absent before the first.
  std::optional<RunView> view() const;
  // Not OK once this worker can never go on: superseded session, foreign
  // lineage, two coordinators, or no answer for `give_up_after`.
  absl::Status fatal() const;
  // Until when what is done may be handed in, once this worker is to leave:
  // asked to stop here, or drained by the coordinator.
  std::optional<Instant> hand_in_by();
  // Starts the drain that a stop would start, unless one is under way.
  void Drain();
  // The newest call found nobody.
  bool away() const;
  // Waits until a view with another revision than `seen` is there, the link is
  // fatal or `timeout` passed. A worker that is to leave returns at once, until
  // hand_in_by has told it.
  void WaitForChange(uint64_t seen, absl::Duration timeout);
  // Ends a call of WaitForChange, the next one if none waits.
  void Wake();
  // A transfer under way. cancel() ends it once nobody wants it: the fragment's
  // version grows past `base_version`, the link is fatal or stopped; when this
  // worker is to leave, an upload when its time is over or nobody answers, and
  // a download at once unless SetHeld says otherwise. Does not outlive the
  // link.
  class Transfer {
   public:
    enum class Kind { kDownload, kUpload };
    Transfer(Link* link, Kind kind, uint32_t fragment, uint64_t base_version);
    ~Transfer();
    const CancelFlag& cancel() const { return cancel_; }

   private:
    friend class Link;
    Link* const link_;
    const Kind kind_;
    const uint32_t fragment_;
    const uint64_t base_version_;
    CancelFlag cancel_{false};
  };

  // Until it is replaced, `listener` gets each new view on the link's thread.
  // It runs under the link's lock, so it must not call the link.
  void SetListener(std::function<void(const RunView&)> listener);
  // Says how many steps the worker has yet to submit, and whether it needs a
  // download for that. The link warns of them if a step outlasts the drain.
  void SetHeld(uint32_t steps, bool needs_download);
  // What the next beats tell.
  void SetProgress(const ProgressReport& report);
  // Sends the current progress at once; `away` tells what came of it.
  void BeatNow();
  // Does the same on the heartbeat's thread.
  void BeatSoon();
  // Once all parts of an update are added, a heartbeat offers them at once, and
  // later ones repeat the offer until the round's first part closes.
  void AddToOffer(uint64_t round, uint32_t fragment, const OfferedPart& part);

  // The result of one slice. It is reported at once, and again with each beat
  // while the view still asks for it: an answer may be lost, or the slice come
  // back to this worker. Results of older versions are forgotten.
  void AddEval(uint64_t version, uint32_t slice, const LossSum& sum);
  // Waits until the results that the view still asks for have been tried once
  // more. It returns early if `transfer` is cancelled, if nobody answers, or if
  // this worker is to leave.
  void AwaitEvalReports(const Transfer& transfer);

 private:
  void WatchLoop();
  void BeatLoop();
  void OnView(RunView view);
  void OnError(const absl::Status& status);
  // Notices that this worker is to leave, and ends transfers.
  void LookForLeaving() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  bool IsWanted(const Transfer& transfer) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  // Ends the transfers that nobody wants any more.
  void LookAtTransfers() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void NoteAnswer() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  std::map<uint32_t, LossSum> WantedEvals() const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void ReportEvals();

  const Options options_;
  std::unique_ptr<Threads::Thread> watch_thread_;
  std::unique_ptr<Threads::Thread> beat_thread_;
  mutable Mutex mu_;
  WaitPoint changed_{options_.threads};
  std::optional<RunView> view_ ABSL_GUARDED_BY(mu_);
  absl::Status fatal_ ABSL_GUARDED_BY(mu_);
  uint64_t offered_round_ ABSL_GUARDED_BY(mu_) = 0;
  std::map<uint32_t, OfferedPart> offered_ ABSL_GUARDED_BY(mu_);
  ProgressReport progress_ ABSL_GUARDED_BY(mu_);
  std::set<Transfer*> transfers_ ABSL_GUARDED_BY(mu_);
  bool woken_ ABSL_GUARDED_BY(mu_) = false;
  bool beat_now_ ABSL_GUARDED_BY(mu_) = false;
  uint64_t eval_version_ ABSL_GUARDED_BY(mu_) = 0;
  std::map<uint32_t, LossSum> evals_ ABSL_GUARDED_BY(mu_);  // By slice.
  uint64_t beats_begun_ ABSL_GUARDED_BY(mu_) = 0;
  uint64_t beats_done_ ABSL_GUARDED_BY(mu_) = 0;
  // Since when the coordinator does not answer.
  std::optional<Instant> away_since_ ABSL_GUARDED_BY(mu_);
  bool ended_ ABSL_GUARDED_BY(mu_) = false;  // The port was shut down.
  bool stop_ ABSL_GUARDED_BY(mu_) = false;
  std::optional<Instant> hand_in_by_ ABSL_GUARDED_BY(mu_);
  bool leaving_told_ ABSL_GUARDED_BY(mu_) = false;
  std::function<void(const RunView&)> listener_ ABSL_GUARDED_BY(mu_);
  uint32_t held_steps_ ABSL_GUARDED_BY(mu_) = 0;
  bool needs_download_ ABSL_GUARDED_BY(mu_) = false;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_LINK_H_
