// The soft state, which a restart begins anew, and how events and facts move
// it.
#ifndef COORDINATOR_CORE_SOFT_H_
#define COORDINATOR_CORE_SOFT_H_

#include "coordinator/core/machine.h"

namespace diloco {

// Never durable: instants and measured rates.
struct Soft {
  struct Worker {
    // Absent: not heard of since this process started.
    std::optional<Instant> last_heard;
    double step_seconds = 0;    // 0: not measured yet.
    double upload_seconds = 0;  // Of its last update; 0: not measured yet.
    std::optional<Instant> uploaded_at;
    // Without stagger, `upload_seconds` is the sum over these fragments.
    std::map<uint32_t, double> fragment_uploads;
    std::optional<Codec> upload_codec;  // Of that; absent: there was none yet.
    double download_seconds = 0;  // That training stood still for, each round.
    // From its last lease to the commit, without steps and the wait for a slot.
    // Unlike the two above, it includes encoding, merging and checkpoints.
    double overhead_seconds = 0;
    // A call came under the newest session, so its Join's reply was not lost.
    bool session_used = false;
    bool probed = false;  // In that session.
    // So, and neither its probe nor an update has come.
    bool starts_cold = false;
    std::map<uint32_t, WindowReport> windows;  // By fragment.
    // The first versions that it held in that session, by fragment.
    std::map<uint32_t, uint64_t> pulled;
    uint64_t data_wanted = 0;   // As its newest beat says; 0: it was leased.
    Instant windows_at;         // When they came.
    struct Stall {              // See stuck_workers.h.
      Instant moved_at = {};    // When its reports last changed.
      Instant cleared_at = {};  // When it last joined or had an update judged.
      Instant missed_at = {};
      uint32_t misses = 0;  // In a row.
      uint32_t rounds_to_pass = 0;
    } stall;
    Offer offer;           // The newest of its session.
    struct Syncs {         // See overlap.h.
      uint64_t round = 0;  // The closed round whose report is awaited.
      double waited = 0;   // The seconds for which that round awaited others.
      std::vector<double> seconds = {};  // The last few, without such waits.
      double expected = 0;  // The worker's estimate from its first download.
    } syncs;
    // The worker has joined, or a round has opened without it, since its last
    // update.
    bool entering = false;
    bool downloading = false;        // As in its newest heartbeat.
    std::optional<TextReport> text;  // Absent after a restart, until it beats.
  };
  struct Round {
    Instant started_at;     // Opening or restart.
    Instant deadline_from;  // Opening, restart or last extension.
    Instant closed_at;      // The one before it; or restart.
    std::optional<Instant> extended_at = std::nullopt;  // The first time.
    // Of the updates that were accepted since, by worker.
    std::map<std::string, Instant> arrivals = {};
    struct SlotWait {
      Instant since;
      Instant last_asked;
      bool admitted = false;
    };
    std::map<std::string, SlotWait> queued =
        {};  // For an upload slot, by worker.
    // The workers of the last call, in name order, and when it was made.
    std::vector<std::string> called = {};
    Instant called_at = {};
  };
  Instant started_at;  // Of this process; later by the time it stood still.
  std::map<std::string, Worker> workers;
  std::vector<Round> rounds;  // By fragment.
  Instant missed_at;          // When a round last closed without someone.
  Instant eval_opened_at;
  struct Interval {  // See auto_interval.h.
    // The last round that needed most of the interval's length.
    std::optional<uint64_t> needed_in = std::nullopt;
    uint32_t shortenings = 0;
    double most_speed = 0;  // Of all sites together, relative to the fastest.
  } interval;
  std::string no_room;        // As the last tick said.
  bool data_repeats = false;  // As a finding says.
};

// The soft state right after a start: every lease and the open round's whole
// deadline begin anew.
Soft StartSoft(const State& state, Instant now);

// Whoever sent the event was heard of; beats and uploads carry measurements.
void HearEvent(Soft& soft, const Event& event, Instant now);
// Counts the upload as one of the `fragments` parts of its worker's update.
void SumUploads(Soft& soft, const UpdateVerifiedEvent& event, size_t fragments,
                Instant now);
void NoteFact(Soft& soft, const Fact& fact, Instant now);

// This process heard and decided nothing for `stall`: everything that waits for
// time to pass begins so much later.
void StandStill(Soft& soft, absl::Duration stall);

// When the worker was last heard of; the process's start when it was not yet.
Instant LastHeard(const Soft& soft, const std::string& worker);

// A worker has asked for an upload slot in the fragment's open round.
void NoteSlotRequest(Soft& soft, uint32_t fragment, const std::string& worker,
                     bool admitted, Instant now);
// A worker's update of `steps` steps for the open round has arrived.
void MeasureOverhead(Soft& soft, uint32_t fragment, const std::string& worker,
                     uint32_t steps, Instant now);

}  // namespace diloco

#endif  // COORDINATOR_CORE_SOFT_H_
