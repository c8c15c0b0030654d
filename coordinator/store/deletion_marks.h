// On a full disk, the journal can record that a kept model is given up only
// after the model's files are deleted. Until then, an empty file in the state
// directory tells that deletion from a loss.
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

  // Returns the marked models, apart from those that have since been pinned.
  std::vector<KeptModel> Among(const KeptModels& kept) const;
  // Returns the marks' file names, in order.
  std::vector<std::string> Names() const;

 private:
  FileSystem* fs_;
  std::string dir_;
};

}  // namespace diloco

#endif  // COORDINATOR_STORE_DELETION_MARKS_H_
