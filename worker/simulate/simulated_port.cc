#include "worker/simulate/simulated_port.h"

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"

namespace diloco::sim {
namespace {

struct Busy {
  explicit Busy(int* count) : count(count) { ++*count; }
  ~Busy() { --*count; }
  int* const count;
};

ClientOptions InVirtualTime(const SimulatedPort::Options& options) {
  ClientOptions client = {options.transfer};
  client.transfer.peer = "sim";
  client.transfer.show_progress = false;
  client.transfer.clock = options.world;
  client.transfer.threads = options.world;
  return client;
}

}  // namespace

SimulatedPort::SimulatedPort(const Options& options)
    : CoordinatorClient(InVirtualTime(options),
                        [&options](bool) {
                          return MakeSimulatedTransport(options.transport);
                        }),
      hooks_(options) {}

void SimulatedPort::Kill() {
  alive_ = false;
  Shutdown();
}

absl::StatusOr<JoinReply> SimulatedPort::Join(const JoinCall& call) {
  const Busy busy(&busy_);
  return CoordinatorClient::Join(call);
}

absl::StatusOr<uint64_t> SimulatedPort::Report(const ProgressReport& report) {
  if (alive_ && hooks_.reported) hooks_.reported(report);
  return CoordinatorClient::Report(report);
}

absl::StatusOr<std::vector<RemoteFile>> SimulatedPort::Resolve(
    uint32_t fragment, std::optional<uint64_t> have_version) {
  const Busy busy(&busy_);
  ASSIGN_OR_RETURN(std::vector<RemoteFile> files,
                   CoordinatorClient::Resolve(fragment, have_version));
  if (!hooks_.up_to) return files;
  const uint64_t newest = hooks_.up_to(fragment);
  std::erase_if(files, [newest](const RemoteFile& file) {
    return file.version > newest;
  });
  if (!files.empty()) return files;
  return absl::UnavailableError(absl::StrCat("no change of fragment ", fragment,
                                             " leads to version ", newest,
                                             " any more"));
}

absl::StatusOr<UploadOutcome> SimulatedPort::Upload(const UpdateOffer& offer,
                                                    const ReadableFile& file,
                                                    const CancelFlag& cancel) {
  const Busy busy(&busy_);
  if (hooks_.offered) {
    std::string content(offer.bytes, '\0');
    if (!file.ReadAt(0, absl::MakeSpan(content)).ok()) content.clear();
    hooks_.offered(offer, content);
  }
  ASSIGN_OR_RETURN(UploadOutcome outcome,
                   CoordinatorClient::Upload(offer, file, cancel));
  if (alive_ && hooks_.settled) hooks_.settled(offer, outcome);
  return outcome;
}

absl::Status SimulatedPort::Download(const Digest& digest, uint64_t bytes,
                                     const std::string& path,
                                     const CancelFlag& cancel) {
  const Busy busy(&busy_);
  return CoordinatorClient::Download(digest, bytes, path, cancel);
}

}  // namespace diloco::sim
