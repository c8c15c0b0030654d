// Keeps a TensorBoard event file up to date by appending to it, since a running
// TensorBoard never reads a file twice. The file is the only state, so another
// process can continue it.
#ifndef COORDINATOR_CLI_LIVE_EVENT_FILE_H_
#define COORDINATOR_CLI_LIVE_EVENT_FILE_H_

#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "common/io/file_system.h"
#include "coordinator/cli/tensorboard.h"

namespace diloco {

// LiveEventFile is not thread-safe.
class LiveEventFile {
 public:
  // The old points of `unstable_tag` may change without causing a purge.
  LiveEventFile(FileSystem* fs, std::string path, std::string unstable_tag)
      : fs_(fs),
        path_(std::move(path)),
        unstable_tag_(std::move(unstable_tag)) {}

  // Appends what the file lacks of `points`, which are ordered by step and not
  // empty. If the file shows any others, it appends a purge and then all
  // points. After an error the object must be discarded.
  absl::Status Show(const std::vector<ScalarsAtStep>& points);

 private:
  bool IsContinuedBy(const std::vector<ScalarsAtStep>& points) const;
  // Returns the events that the file lacks, and counts them as written.
  std::string TakeNewEvents(const std::vector<ScalarsAtStep>& points);

  FileSystem* const fs_;
  const std::string path_;
  const std::string unstable_tag_;
  ParsedEvents written_;
};

}  // namespace diloco

#endif  // COORDINATOR_CLI_LIVE_EVENT_FILE_H_
