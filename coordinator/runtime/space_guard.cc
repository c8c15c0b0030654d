#include "coordinator/runtime/space_guard.h"

#include <algorithm>

#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/quantities.h"

namespace diloco {
namespace {

// A disk does not fill up faster than this matters.
constexpr absl::Duration kFreeEvery = absl::Seconds(1);

// An open round has its room, or its uploads wait for it. If the fragments have
// separate rounds, one is always open, so none counts.
bool IsBetweenRounds(const State& state) {
  return state.fragments.size() > state.parts ||
         std::ranges::none_of(state.fragments, [](const FragmentState& part) {
           return part.open.has_value() || part.folding.has_value();
         });
}

}  // namespace

uint64_t SpaceGuard::RoundBytes() const {
  if (run_.store != nullptr) return 0;
  const auto workers =
      std::ranges::count_if(sequencer_.state().workers, [](const auto& entry) {
        return entry.second.membership == Membership::kActive;
      });
  const uint64_t uploads = std::max<uint64_t>(1, workers);
  // A fragment also has a change, the two files of a snapshot, and a directory.
  const uint64_t files = (uploads + 4) * run_.options.layout.fragments.size();
  return uploads * PartFileBytes(sequencer_.policy().codec_up,
                                 run_.options.layout.elements) +
         run_.StepBytes() + files * run_.options.block_bytes;
}

void SpaceGuard::RequestRoom() { steps_.RequestRoom(WantedBytes()); }

uint64_t SpaceGuard::FreeBytes(bool fresh) {
  const Instant now = sequencer_.Now();
  if (fresh || !free_read_at_.has_value() ||
      now - *free_read_at_ >= kFreeEvery) {
    // If the file system cannot say, a failing write will.
    free_bytes_ =
        run_.options.fs->FreeBytes(run_.options.state_dir).value_or(UINT64_MAX);
    free_read_at_ = now;
  }
  return free_bytes_;
}

bool SpaceGuard::IsShort(uint32_t fragment) {
  // The earlier uploads can go only once the models of the last rounds, which
  // may yet become the best or a verdict's, have snapshots of their own.
  constexpr uint64_t kRoundsAhead = 3;
  const Layout& layout = run_.options.layout;
  const double share =
      static_cast<double>(layout.fragments[fragment].elements) /
      static_cast<double>(layout.elements);
  const uint64_t free = FreeBytes(/*fresh=*/true);
  return static_cast<double>(free) >=
             share * static_cast<double>(run_.StepBytes()) &&
         free < run_.StepBytes() + kRoundsAhead * RoundBytes() +
                    run_.options.keep_free_bytes;
}

std::string SpaceGuard::NoRoom(bool uploads_fail) {
  const State& state = sequencer_.state();
  StepQueue::DiskWork work = steps_.TakeDiskWork();
  const uint64_t free = FreeBytes(work.changed);
  std::string no_room;
  if (free < WantedBytes() && !state.finished) {
    no_room = absl::StrFormat(
        "waiting for disk space: a round needs %s and keep.free_space is %s, "
        "but %s has %s free",
        FormatBytes(RoundBytes()), FormatBytes(run_.options.keep_free_bytes),
        run_.options.state_dir, FormatBytes(free));
  }
  const bool held_up = !no_room.empty() && IsBetweenRounds(state);
  const Instant now = sequencer_.Now();
  if (!held_up && !uploads_fail) {
    room_asked_at_.reset();
  } else if (!work.making_room && (!room_asked_at_.has_value() ||
                                   now - *room_asked_at_ >= kFreeEvery)) {
    RequestRoom();
    work.making_room = true;
    room_asked_at_ = now;
  }
  MutexLock lock(&mu_);
  if (held_up && alarm_.empty()) {
    if (work.making_room) return no_room;
    DILOCO_LOG(ERROR) << "no round opens: " << no_room;
  } else if (!held_up && !alarm_.empty()) {
    DILOCO_LOG(INFO) << "there is room for rounds again";
  }
  alarm_ = held_up ? no_room : "";
  return no_room;
}

std::string SpaceGuard::alarm() const {
  MutexLock lock(&mu_);
  return alarm_;
}

}  // namespace diloco
