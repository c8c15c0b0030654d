// The server's side of one unary call, which is answered later and from another
// thread. The client may give up meanwhile. Whichever side comes first finishes
// the call.
#ifndef COMMON_TRANSFER_PENDING_CALL_H_
#define COMMON_TRANSFER_PENDING_CALL_H_

#include <functional>
#include <memory>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace diloco {

// Thread-safe.
class PendingCall {
 public:
  virtual ~PendingCall() = default;
  // Runs `fill`, which must not block, and finishes the call with its result.
  // If the call has finished already, `fill` does not run, since the request
  // and the response may be gone.
  virtual void Finish(const std::function<absl::Status()>& fill) = 0;
  virtual bool finished() = 0;
};

// Returns a callback that finishes `call` with its error, or after `fill` has
// encoded its result.
template <typename T, typename Fill>
std::function<void(absl::StatusOr<T>)> Answer(std::shared_ptr<PendingCall> call,
                                              Fill fill) {
  return [call = std::move(call),
          fill = std::move(fill)](const absl::StatusOr<T>& result) {
    call->Finish([&] {
      if (result.ok()) fill(*result);
      return result.status();
    });
  };
}

}  // namespace diloco

#endif  // COMMON_TRANSFER_PENDING_CALL_H_
