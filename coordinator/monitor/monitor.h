// Watches a coordinator from a thread of its own, and serves what it sees as
// metrics, as the status page and as report data. Requests are answered from
// the monitor's copy, so any number of readers cost the sequencer nothing.
#ifndef COORDINATOR_MONITOR_MONITOR_H_
#define COORDINATOR_MONITOR_MONITOR_H_

#include <memory>
#include <optional>
#include <string>
#include <thread>

#include "common/base/mutex.h"
#include "common/metrics/metrics.h"
#include "coordinator/history/history_file.h"
#include "coordinator/monitor/run_meter.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// Serve and ReportJson are thread-safe, and may be called before Start.
class RunMonitor {
 public:
  // `registry` must not be scraped after the monitor is destroyed.
  explicit RunMonitor(MetricsRegistry* registry);
  ~RunMonitor() { Stop(); }

  // Returns at once; the history is loaded in the background.
  void Start(Coordinator* coordinator);
  // Saves the history. Call it before the coordinator stops. It may be called
  // more than once.
  void Stop();

  // Answers the HTTP routes of the status page, or returns nullopt for any
  // other path.
  std::optional<HttpResponse> Serve(const std::string& path) const;
  // Returns the data of a report that covers everything up to the moment of the
  // call. Returns UNAVAILABLE while the history is being rebuilt from the
  // journal.
  absl::StatusOr<std::string> ReportJson();
  // Returns the latest snapshot, or null before the first poll.
  std::shared_ptr<const RunSnapshot> snapshot() const;

 private:
  void Loop();
  // Waits for `duration`. Returns false once Stop has been called.
  bool Sleep(absl::Duration duration);
  void Poll();
  // Keeps the time and the free space current while the sequencer is stuck.
  void PublishUnanswered();
  // Returns false if the coordinator no longer has all the missing records in
  // memory, or if the history is not that of its journal.
  absl::StatusOr<bool> FollowEvents(const StatusReport& status);
  void ReadJournal();
  void Publish(StatusReport status);
  // Saves the history and returns the bytes written, or 0 after an error.
  size_t Save();
  std::shared_ptr<const RunSnapshot> FreshSnapshot();
  RunHistory CopyHistory() const;

  // Only the monitor's thread uses the next group of fields.
  Coordinator* coordinator_ = nullptr;
  std::unique_ptr<RunMeter> meter_;
  std::optional<StatusReport> last_status_;
  Instant next_journal_read_;
  bool save_failed_ = false;

  mutable Mutex saved_mu_;
  SavedHistory saved_ ABSL_GUARDED_BY(saved_mu_);

  mutable Mutex mu_;
  CondVar wake_;
  CondVar published_;
  bool stopping_ ABSL_GUARDED_BY(mu_) = false;
  std::shared_ptr<const RunSnapshot> snapshot_ ABSL_GUARDED_BY(mu_);
  std::thread thread_;
};

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_MONITOR_H_
