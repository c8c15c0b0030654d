// Gives workers the run's recipe and tokenizer, and the documents of the text
// on this machine. A caller names a piece by its number, so it can read no
// other file, and no other column.
#ifndef COORDINATOR_RUNTIME_SERVED_TEXT_H_
#define COORDINATOR_RUNTIME_SERVED_TEXT_H_

#include <map>
#include <memory>
#include <optional>
#include <string>

#include "common/base/mutex.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

class PieceServer;

// ServedText is thread-safe.
class ServedText {
 public:
  explicit ServedText(const CoordinatorOptions& options) : options_(options) {}

  // `worker` matters only for a range without a name.
  absl::StatusOr<std::string> Read(const std::string& worker,
                                   const TextRange& range);

 private:
  absl::StatusOr<absl::string_view> NamedFile(const std::string& name);
  PieceServer& Pieces();

  const CoordinatorOptions& options_;
  Mutex mu_;
  // Read at the first request, since most runs on shards never need it.
  std::optional<std::map<std::string, std::string>> tokenizer_
      ABSL_GUARDED_BY(mu_);
  std::shared_ptr<PieceServer> pieces_ ABSL_GUARDED_BY(mu_);  // Likewise.
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SERVED_TEXT_H_
