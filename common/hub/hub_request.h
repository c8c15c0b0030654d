// Sends HTTP requests to the hub. Redirects are followed, and the token is sent
// only to the endpoint's own scheme, host and port. Rate limits, server errors
// and broken connections are retried here, unless a thread does that itself.
#ifndef COMMON_HUB_HUB_REQUEST_H_
#define COMMON_HUB_HUB_REQUEST_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"

namespace diloco {

// Maps lower-case header names to values. The hub's own x- headers are kept
// across redirects.
using HubHeaders = std::map<std::string, std::string>;

// Receives the bytes of a successful response and their offset in the file.
using HubSink = std::function<absl::Status(uint64_t, absl::string_view)>;

enum class HubPatience {
  kWait,
  kAskOnce,  // The caller has something to fall back on.
};

struct HubPage {
  std::string body;
  HubHeaders headers;
};

// `path` is appended to the endpoint's URL. These functions return NOT_FOUND
// for a missing file, INVALID_ARGUMENT for an unknown or inaccessible
// repository, CANCELLED after a stop signal, and DEADLINE_EXCEEDED once they
// give up on a transient failure.
absl::StatusOr<HubHeaders> HubHead(const std::string& path);
absl::StatusOr<HubPage> HubGetPage(const std::string& path,
                                   HubPatience patience = HubPatience::kWait);

// Fetches the bytes from `offset` on, and resumes after an interruption. The
// server may start from 0 instead. `size` is the file's size, or 0 if it is
// unknown. The hub refuses to send more than 50 GB at once, so a large file is
// fetched in several ranges.
absl::Status HubGet(const std::string& path, uint64_t offset, uint64_t size,
                    const HubSink& sink);

// Remembers where the hub redirects a file. Requests to that address do not
// count towards the hub's rate limit.
struct HubRedirect {
  std::string path;
  std::optional<std::string> url = {};  // Unknown, or empty if none is usable.
  bool has_worked = false;
};
// Extends `range`, which begins at `offset` of a file, to `bytes` bytes. After
// a failure, another call continues it.
absl::Status HubGetRange(const std::string& path, uint64_t offset,
                         uint64_t bytes, HubRedirect& redirect,
                         std::string& range);

// From now on, this thread's requests return each failure with its HubFailure
// instead of waiting, and `*interrupt` ends them as a stop signal does.
void LeaveHubRetriesToCaller(const std::atomic<bool>* interrupt);
// Waits, and returns true as soon as this thread's requests are interrupted.
bool WaitForHubInterrupt(absl::Duration timeout);

}  // namespace diloco

#endif  // COMMON_HUB_HUB_REQUEST_H_
