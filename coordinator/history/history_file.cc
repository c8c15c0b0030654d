#include "coordinator/history/history_file.h"

#include "common/base/ids.h"
#include "common/base/json_text.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/partial_journal.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr int kHistoryFormat = 1;

absl::StatusOr<SavedHistory> ReadHistory(FileSystem* fs,
                                         const std::string& path) {
  ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, path));
  RETURN_IF_ERROR(CheckJsonText(text));
  try {
    const nlohmann::json json = nlohmann::json::parse(text);
    if (json.at("format") != kHistoryFormat) {
      return absl::FailedPreconditionError("written by another version");
    }
    return SavedHistory{RunHistory::FromJson(json.at("history")),
                        Timeline::FromJson(json.at("timeline"))};
  } catch (const nlohmann::json::exception& error) {
    return absl::DataLossError(error.what());
  }
}

// Returns whether `history` belongs to this journal. Of the records that it
// does not need, only those that name a lineage are decoded.
absl::StatusOr<bool> AddNewRecords(FileSystem* fs, const std::string& state_dir,
                                   RunHistory& history,
                                   const std::function<bool()>& keep_going) {
  const uint32_t lineage_type = EncodeFact(LineageStarted{}).type;
  const uint64_t known = history.sequence();
  const std::string expected = history.lineage();
  std::string lineage;
  const auto visit = [&](const Journal::Record& record) -> absl::Status {
    if (!keep_going()) return absl::CancelledError("stopping");
    if (record.sequence > 1 && record.sequence <= history.position() &&
        record.type != lineage_type) {
      return absl::OkStatus();
    }
    ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
    if (record.sequence > history.position()) history.Add(fact, kNotKnown);
    if (record.sequence > known) return absl::OkStatus();
    if (const auto* created = std::get_if<RunCreated>(&fact)) {
      lineage = ToHex(created->lineage);
    } else if (const auto* started = std::get_if<LineageStarted>(&fact)) {
      lineage = ToHex(started->lineage);
    }
    return absl::OkStatus();
  };
  ASSIGN_OR_RETURN(const Journal::Scanned scanned,
                   Journal::Scan(fs, state_dir, visit));
  return scanned.records >= known && lineage == expected;
}

}  // namespace

SavedHistory LoadHistory(FileSystem* fs, const std::string& state_dir) {
  const std::string path = JoinPath(state_dir, kHistoryFile);
  if (!fs->Exists(path)) return {};
  absl::StatusOr<SavedHistory> saved = ReadHistory(fs, path);
  if (saved.ok()) return *std::move(saved);
  DILOCO_LOG(WARNING) << "ignoring an unusable history file; the curves come "
                         "from the journal instead file="
                      << path << " error=\""
                      << Printable(saved.status().message()) << "\"";
  return {};
}

absl::StatusOr<size_t> SaveHistory(FileSystem* fs, const std::string& state_dir,
                                   const SavedHistory& saved) {
  const std::string text = DumpJson({{"format", kHistoryFormat},
                                     {"history", saved.history.ToJson()},
                                     {"timeline", saved.timeline.ToJson()}});
  RETURN_IF_ERROR(WriteFileAtomic(fs, JoinPath(state_dir, kHistoryFile), text));
  return text.size();
}

absl::Status CatchUpWithJournal(FileSystem* fs, const std::string& state_dir,
                                RunHistory& history,
                                const std::function<bool()>& keep_going) {
  if (MissingEarlyRecords(fs, state_dir) > 0) {
    return absl::CancelledError(
        "the coordinator is still fetching the run's history from its store");
  }
  ASSIGN_OR_RETURN(const bool belongs,
                   AddNewRecords(fs, state_dir, history, keep_going));
  if (belongs) return absl::OkStatus();
  history = RunHistory();
  return AddNewRecords(fs, state_dir, history, keep_going).status();
}

std::string ReportData(const SavedHistory& saved,
                       const nlohmann::json& status) {
  return DumpJson(
      {{"status", status},
       {"history", saved.history.ToJson()},
       {"timeline", saved.timeline.LevelJson(saved.timeline.OverviewLevel())}});
}

}  // namespace diloco
