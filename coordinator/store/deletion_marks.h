// `dilococtl prune` deletes kept models, and `backup --no-history` leaves them
// out, but neither writes to the journal. Until a coordinator records that, an
// empty file in the state directory tells each such deletion from a loss.
#ifndef COORDINATOR_STORE_DELETION_MARKS_H_
#define COORDINATOR_STORE_DELETION_MARKS_H_

#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "common/io/file_system.h"
#include "coordinator/core/kept_models.h"

namespace diloco {

class DeletionMarks {
 public:
  DeletionMarks(FileSystem* fs, std::string state_dir)
      : fs_(fs), dir_(std::move(state_dir)) {}

  absl::Status Add(const ModelVersion& model) const;
  void Remove(const ModelVersion& model) const;
  // A mark that has outlived its model must not apply to a later model with
  // the same numbers, as after a rollback.
  void RemoveAllBut(const std::vector<KeptModel>& models) const;

  // Returns those of `models` that are marked and have not since been pinned.
  std::vector<KeptModel> Among(std::vector<KeptModel> models) const;
  // Returns the marks' file names, in order.
  std::vector<std::string> Names() const;

 private:
  FileSystem* fs_;
  std::string dir_;
};

}  // namespace diloco

#endif  // COORDINATOR_STORE_DELETION_MARKS_H_
