#include "coordinator/runtime/stored_events.h"

#include <algorithm>
#include <string>
#include <utility>

#include "common/base/status_macros.h"
#include "coordinator/runtime/status_board.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr uint64_t kPageBytes = 128 << 10;
constexpr int kPagesPerCall = 16;
constexpr size_t kMostReplays = 8;

}  // namespace

absl::Status StoredEvents::Replay::NextPage(const CoordinatorOptions& options,
                                            uint64_t before) {
  const std::string& dir = options.state_dir;
  ASSIGN_OR_RETURN(const auto file, options.fs->OpenForRead(
                                        JoinPath(dir, SegmentName(segment))));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  std::string bytes;
  uint64_t at = 0;
  for (uint64_t most = kPageBytes; !ParseRecord(bytes, at); most *= 2) {
    if (offset + at >= size) {
      ++segment;
      offset = 0;
      return absl::OkStatus();
    }
    if (bytes.size() == size - offset)
      return absl::DataLossError("the journal lacks a record");
    bytes.resize(std::min(most, size - offset));
    RETURN_IF_ERROR(file->ReadAt(offset, absl::MakeSpan(bytes)));
    if (offset > 0) continue;
    RETURN_IF_ERROR(ParseSegmentHeader(bytes).status());
    at = kSegmentHeaderBytes;
  }
  Settings settings(
      {0, options.policy, options.settings, options.settings_text},
      options.changes);
  RETURN_IF_ERROR(
      settings.SetCreated(ReadFile(options.fs, JoinPath(dir, kSettingsFile))
                              .value_or(options.settings_text)));
  page.clear();
  while (const std::optional<RecordView> record = ParseRecord(bytes, at)) {
    if (record->sequence != state.revision + 1)
      return absl::DataLossError("the journal lacks a record");
    if (record->sequence >= before) break;
    ASSIGN_OR_RETURN(const Fact fact,
                     DecodeFact(record->type, record->payload));
    RETURN_IF_ERROR(Evolve(state, fact));
    page.push_back(ReplayedEvent(options, settings, state, fact));
    at = record->end;
  }
  offset += at;
  return absl::OkStatus();
}

StoredEvents::Replay StoredEvents::Take(uint64_t after) {
  MutexLock lock(&mu_);
  const auto use = [after](const Replay& of) {
    return of.state.revision - of.page.size() <= after ? of.state.revision : 0;
  };
  const auto best = std::ranges::max_element(replays_, {}, use);
  if (best == replays_.end() || use(*best) == 0) return {};
  Replay replay = std::move(*best);
  replays_.erase(best);
  return replay;
}

absl::StatusOr<std::vector<EventReport>> StoredEvents::Read(
    const CoordinatorOptions& options, uint64_t after, uint64_t before) {
  Replay replay = Take(after);
  for (int i = 0; i < kPagesPerCall && replay.state.revision <= after; ++i)
    RETURN_IF_ERROR(replay.NextPage(options, before));
  std::vector<EventReport> events;
  for (const EventReport& event : replay.page) {
    if (event.sequence > after) events.push_back(event);
  }
  MutexLock lock(&mu_);
  replays_.push_front(std::move(replay));
  if (replays_.size() > kMostReplays) replays_.pop_back();
  return events;
}

}  // namespace diloco
