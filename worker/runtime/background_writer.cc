#include "worker/runtime/background_writer.h"

#include <utility>

#include "common/base/logging.h"

namespace diloco {

void BackgroundWriter::Start(const CheckpointHeader& header,
                             absl::Span<const NamedBuffer> buffers,
                             bool from_copy) {
  (void)Wait();
  const auto finish = [this,
                       commit = store_->Prepare(header, buffers, from_copy),
                       steps = header.inner_steps] {
    absl::Status status = commit();
    if (status.ok()) {
      durable_steps_ = steps;
    } else if (!absl::IsCancelled(status)) {
      DILOCO_LOG(WARNING) << "the checkpoint was not written and will be tried "
                             "again inner_steps="
                          << steps << " error=\"" << status.message() << "\"";
    }
    return status;
  };
  commit_ = std::make_unique<Job<absl::Status>>(threads_, finish, [] {});
}

absl::Status BackgroundWriter::Wait() {
  if (commit_ != nullptr) outcome_ = std::exchange(commit_, nullptr)->Take();
  return outcome_;
}

}  // namespace diloco
