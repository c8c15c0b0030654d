// A state directory as it lies on disk, read without changing anything, also
// while its coordinator runs: what the journal says, and the files it names.
//
// It forgets the rounds whose files are gone as it reads, so its memory follows
// what the run keeps and not the run's age.
//
//   ASSIGN_OR_RETURN(auto archive, RunArchive::Read(fs, "state"));
//   RETURN_IF_ERROR(archive->ForEachRound([](const RoundRecord& round) {...}));
#ifndef COORDINATOR_OFFLINE_RUN_ARCHIVE_H_
#define COORDINATOR_OFFLINE_RUN_ARCHIVE_H_

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "coordinator/core/facts.h"
#include "coordinator/core/ledger.h"
#include "coordinator/core/state.h"
#include "coordinator/history/round_record.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/journal_tail.h"
#include "coordinator/store/spool.h"
#include "coordinator/store/unknown_files.h"
#include "coordinator/store/version_history.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// One thread at a time.
class RunArchive {
 public:
  // NOT_FOUND when `dir` has no journal. DATA_LOSS or FAILED_PRECONDITION
  // (damaged, newer format) as Journal::Scan; a torn tail is no error.
  static absl::StatusOr<std::unique_ptr<RunArchive>> Read(FileSystem* fs,
                                                          std::string dir);
  // The same without forgetting any round.
  static absl::StatusOr<std::unique_ptr<RunArchive>> ReadAllRounds(
      FileSystem* fs, std::string dir);
  // What the journal says before the first damage (Journal::ScanGood).
  static absl::StatusOr<std::unique_ptr<RunArchive>> ReadToDamage(
      FileSystem* fs, std::string dir);

  // Adds the records that the journal has gained, although journal() still
  // describes the first read. After an error the archive must be discarded.
  absl::Status ReadMore();

  // These three read the journal again, as far as this archive has read it.
  absl::Status ForEachFact(const std::function<void(const Fact&)>& visit) const;
  // It visits every round that the run has had, in the order of their opening.
  // See RoundJoiner::Reader.
  absl::Status ForEachRound(
      const std::function<void(const RoundRecord&)>& visit,
      bool each_part = false) const;
  // It visits every window of the ledger, and returns each fragment's balance.
  absl::StatusOr<std::vector<LedgerBalance>> ForEachWindow(
      const std::function<void(const LedgerWindow&)>& visit) const;
  // Whether a later rollback or restore went back before this version.
  bool IsUndone(const VersionPublished& published) const;

  FileSystem* fs() const { return fs_; }
  const std::string& dir() const { return dir_; }
  const Journal::Scanned& journal() const { return journal_; }
  const RunCreated& created() const { return created_; }
  // It is absent unless the run is a fork that continues another.
  const std::optional<RunContinued>& continued() const { return continued_; }
  // Returns the tokens of version 0.
  uint64_t first_tokens() const { return history_.first_tokens; }
  const State& state() const { return state_; }
  // Returns keep.free_space as of the coordinator's last start.
  uint64_t keep_free_bytes() const { return keep_free_bytes_; }
  const std::map<uint32_t, KnownFiles>& known_files() const {
    return known_files_;
  }
  // Processes of workers that began with nothing, in their order. Only
  // ReadAllRounds collects them.
  struct Start {
    std::string worker;
    uint64_t data_end = 0;           // Where it went on in its data, tokens.
    std::vector<uint64_t> versions;  // Of the fragments at that time.
  };
  const std::vector<Start>& starts() const { return starts_; }
  // Returns the rounds that have not ended or that still have files, in the
  // order of their opening.
  const std::vector<RoundRecord>& rounds() const { return rounds_; }
  // Complete evaluations by the copy of theta that they are of (ThetaVersion).
  const std::map<uint64_t, Evaluation>& evaluations() const {
    return history_.evaluations;
  }
  // Returns the name of every validation set that the run has had.
  const std::set<std::string>& eval_sets() const { return eval_sets_; }
  // Reads each site's losses on its own validation data, by version, without
  // those that were undone.
  using SiteCurves = std::map<std::string, std::map<uint64_t, double>>;
  absl::StatusOr<SiteCurves> ReadSiteCurves() const;
  // The round that made a version; null for version 0 and unknown ones. What a
  // rollback undid is unknown.
  const RoundRecord* RoundOfVersion(uint32_t fragment, uint64_t version) const;
  // Digest of theta at a version; absent for an unknown one.
  std::optional<Digest> DigestOf(uint32_t fragment, uint64_t version) const;
  // Returns the fragment as a new lineage would begin with it at `version`.
  LineageStarted::Fragment BeginningAt(uint32_t fragment,
                                       uint64_t version) const;
  // The files of a version as recorded; empty ones where there is none.
  VersionEntry FilesOf(uint32_t fragment, uint64_t version) const {
    return versions_.Version(fragment, version);
  }

  const VersionStore& versions() const { return versions_; }
  VersionStore& versions() { return versions_; }
  SpoolStore& spools() { return spools_; }

 private:
  RunArchive(FileSystem* fs, std::string dir);
  static absl::StatusOr<std::unique_ptr<RunArchive>> ReadWith(
      decltype(&Journal::Scan) scan, FileSystem* fs, std::string dir,
      bool all_rounds = false);
  absl::Status Take(const Journal::Record& record);
  absl::Status Learn(const Fact& fact);
  void ForgetDeleted();
  void ApplyDeletionMarks();
  RoundRecord* Find(uint32_t fragment, uint64_t round);

  FileSystem* const fs_;
  const std::string dir_;
  Journal::Scanned journal_;
  JournalTail tail_;
  RunCreated created_;
  std::set<std::string> eval_sets_;
  bool has_site_losses_ = false;
  std::optional<RunContinued> continued_;
  State state_;
  uint64_t keep_free_bytes_ = 0;
  std::map<uint32_t, KnownFiles> known_files_;
  bool all_rounds_ = false;
  size_t forget_at_ = 0;  // With so many rounds it is time to forget again.
  // For each rollback and restore, these are the fragments as it left them.
  struct Restart {
    uint64_t version = 0, last_round = 0;
  };
  std::vector<std::vector<Restart>> restarts_;
  std::vector<Start> starts_;
  std::vector<RoundRecord> rounds_;
  std::vector<SettingsChanged> settings_;     // Since the newest round opened.
  using Key = std::pair<uint32_t, uint64_t>;  // Fragment, round.

  VersionHistory history_;
  std::map<Key, size_t> by_round_;  // Indices into rounds_.
  VersionStore versions_;
  SpoolStore spools_;
};

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_RUN_ARCHIVE_H_
