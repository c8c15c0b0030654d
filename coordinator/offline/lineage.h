// Moves a run to other versions on purpose: back in the same directory, out of
// a backup, or into a run of its own. Each gives it a new lineage, by which
// workers know that what they hold is of before.
#ifndef COORDINATOR_OFFLINE_LINEAGE_H_
#define COORDINATOR_OFFLINE_LINEAGE_H_

#include <cstdint>
#include <functional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "common/model/fragments.h"
#include "common/tensor/codec.h"
#include "coordinator/core/facts.h"
#include "coordinator/offline/access_copy.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {

class Bucket;
class Leadership;
class RunArchive;

// For RollBack and RestoreBackup, an empty `lineage` means NewLineageId.

// Rebuilds theta and momentum of the named model, writes an image of it where
// there is none, and records that the run goes on from there. What came later
// stays in the journal and does not count. FAILED_PRECONDITION while a
// coordinator runs in `state_dir`; NOT_FOUND when nothing that is kept leads to
// the version. `lineage` is 16 random bytes. For a run in a store, `store`
// leads it, and `state_dir` is its mirror. Objects that are ahead of its
// journal are deleted. Without `discard_pins`, a later pinned model is
// FAILED_PRECONDITION.
absl::StatusOr<LineageStarted> RollBack(FileSystem* fs,
                                        const std::string& state_dir,
                                        const ModelName& name,
                                        const std::string& lineage,
                                        Leadership* store = nullptr,
                                        bool discard_pins = false);

// Copies a backup (or any state directory without a coordinator) to `out`,
// which must not exist, verifies it, and records the new lineage at its newest
// version. Updates of a round that was open or folding are dropped. With
// `accept_loss`, so are damaged files and what is behind damage of the journal,
// and the lineage begins at the newest whole model that is left. The fact's
// reason says so. The keys and identities come from `access`.
absl::StatusOr<LineageStarted> RestoreBackup(
    FileSystem* fs, const std::string& backup, const std::string& out,
    const std::string& lineage, bool accept_loss,
    const std::function<void(uint64_t bytes)>& progress,
    const AccessCopy& access = AccessCopy());

// The record with which a restored run continues from the newest version of
// `archive`, which is a backup or a copy of one.
// The lineage begins at the newest whole model. `objects` holds the versions of
// a store's backup.
absl::StatusOr<LineageStarted> LineageOfRestore(RunArchive& archive,
                                                const std::string& lineage,
                                                Bucket* objects = nullptr);

// Returns the named model if a fork could start from it. If `source` is set,
// `state_dir` is its mirror.
absl::StatusOr<ModelVersion> FindWholeModel(FileSystem* fs,
                                            const std::string& state_dir,
                                            const ModelName& name,
                                            Bucket* source = nullptr);

struct ForkTarget {
  std::string state_dir;  // Must not exist.
  std::string run;
  std::string settings_text;
  Digest settings_digest;
  Digest layout_digest;
  Codec codec_down = Codec::kFp32;
  Fragmentation fragments;
  std::string optimizer = "nesterov";
  // If set, it leads a store without a run, and `state_dir` is its mirror.
  Leadership* store = nullptr;
  std::vector<uint64_t> trained_files;  // These two go into RunCreated.
  bool whole_rounds = false;
  std::vector<Fact> records;  // They follow RunCreated in the same commit.
  AccessCopy access;  // The CA and the enrolments that the fork gets, if any.
  // If set, it adds files to the new directory before that holds a run.
  std::function<absl::Status(const std::string& dir)> write_inputs;
};
// Fails if `dir` could not become the state directory of a fork.
absl::Status CheckForkIsNew(FileSystem* fs, const std::string& dir);
// Makes a state directory whose version 0 has theta and momentum of `version`
// of the run in `state_dir`, which is only read and may go on. INVALID_ARGUMENT
// when the model is laid out otherwise. An outer optimiser of another kind
// starts without state, with a warning. If `source` is set, `state_dir` is its
// mirror.
absl::StatusOr<RunCreated> Fork(FileSystem* fs, const std::string& state_dir,
                                uint64_t version, const ForkTarget& target,
                                const std::string& lineage,
                                Bucket* source = nullptr);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_LINEAGE_H_
