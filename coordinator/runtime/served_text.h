// Gives workers the run's recipe and tokenizer, and the text on this machine. A
// caller names text by its number in the recipe, so no other file can be read.
#ifndef COORDINATOR_RUNTIME_SERVED_TEXT_H_
#define COORDINATOR_RUNTIME_SERVED_TEXT_H_

#include <map>
#include <optional>
#include <string>

#include "common/base/mutex.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// ServedText is thread-safe.
class ServedText {
 public:
  explicit ServedText(const CoordinatorOptions& options) : options_(options) {}

  absl::StatusOr<std::string> Read(const TextRange& range);

 private:
  absl::StatusOr<absl::string_view> NamedFile(const std::string& name);

  const CoordinatorOptions& options_;
  Mutex mu_;
  // Read at the first request, since most runs on shards never need it.
  std::optional<std::map<std::string, std::string>> tokenizer_
      ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SERVED_TEXT_H_
