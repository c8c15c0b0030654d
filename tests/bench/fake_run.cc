#include "tests/bench/fake_run.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/types/span.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/tensor/part_file.h"
#include "tests/bench/daemon.h"
#include "worker/transport/grpc_port.h"

namespace diloco {
namespace {

constexpr int64_t kHidden = 512;
constexpr int64_t kLayers = 4;
constexpr int64_t kFfn = 1376;

}  // namespace

ModelConfig FakeModel(int64_t parameters) {
  ModelConfig model;
  model.layers = kLayers;
  model.hidden = kHidden;
  model.heads = model.kv_heads = 8;
  model.head_dim = kHidden / model.heads;
  model.ffn = kFfn;
  model.tied = true;
  model.max_positions = 128;
  const int64_t blocks =
      kLayers * (4 * kHidden * kHidden + 3 * kHidden * kFfn + 2 * kHidden) +
      kHidden;
  model.vocab =
      std::max<int64_t>(2, (parameters - blocks + kHidden - 1) / kHidden);
  return model;
}

std::string FakeRunFile(const ModelConfig& model, int workers,
                        int64_t image_every, const std::string& up) {
  return absl::StrFormat(R"(run: {name: bench}
model: {layers: %d, hidden: %d, heads: %d, ffn: %d, vocab: %d, tied: true}
data: {seq_len: %d}
train: {tokens: 1000000000, batch_tokens: 1024}
sync: {preset: diloco, interval: 10, deadline: 1h, down: fp32, up: %s}
screen: {replay: false}
guard: {health: warn}
join: {wait_for: %d, max_workers: %d, lease: 1h}
listen: {control: "127.0.0.1:0", metrics: none}
security: {tls: off}
state: {dir: state, spread: false, image_every: %d}
keep: {last: 5, every: 50}
)",
                         model.layers, model.hidden, model.heads, model.ffn,
                         model.vocab, model.max_positions, up, workers, workers,
                         image_every);
}

absl::StatusOr<FakeUpdate> MakeFakeUpdate(const std::string& path,
                                          int64_t elements, Codec codec,
                                          uint32_t fragment) {
  FileSystem* const fs = FileSystem::Posix();
  std::vector<float> tile(kFrameElements);
  for (size_t i = 0; i < tile.size(); ++i) {
    tile[i] = static_cast<float>(static_cast<int>(i % 255) - 127) * 0x1p-17f;
  }
  PartHeader header;
  header.codec = codec;
  header.fragment = fragment;
  header.elements = elements;
  ASSIGN_OR_RETURN(const auto out, fs->OpenForWrite(path));
  PartWriter writer(out.get(), header);
  for (int64_t frame = 0; frame < FrameCount(elements); ++frame) {
    RETURN_IF_ERROR(writer.Append(absl::MakeConstSpan(tile).first(
        std::min(kFrameElements, elements - frame * kFrameElements))));
  }
  FakeUpdate update;
  ASSIGN_OR_RETURN(update.digest, writer.Finish());
  update.codec = codec;
  update.bytes = writer.file_bytes();
  ASSIGN_OR_RETURN(update.file, fs->OpenForRead(path));
  return update;
}

absl::StatusOr<FakeWorker> FakeWorker::Join(const std::string& name, int port,
                                            const FakeUpdate* update,
                                            const CancelFlag* cancel) {
  ClientOptions options;
  // The machine may be busy with all the others.
  options.transfer.control_deadline = kBenchPatience;
  ASSIGN_OR_RETURN(auto coordinator,
                   MakeGrpcPort(absl::StrCat("127.0.0.1:", port), options));
  JoinCall join;
  join.worker = name;
  join.attempt = RandomBytes(16);
  join.fresh = true;
  join.take_over = true;
  join.data_tokens = 1'000'000;
  join.max_token = 1;
  RETURN_IF_ERROR(coordinator->Join(join).status());
  // A real worker knows its round trip before its first upload.
  RETURN_IF_ERROR(coordinator->Report({}).status());
  return FakeWorker(std::move(coordinator), update, cancel);
}

template <typename Done>
absl::StatusOr<RunView> FakeWorker::WatchUntil(Done done) {
  uint64_t revision = 0;
  const Instant give_up = Clock::Real()->Now() + kBenchPatience;
  while (Clock::Real()->Now() < give_up) {
    if (*cancel_) return absl::CancelledError("another worker failed");
    ASSIGN_OR_RETURN(const RunView view, port_->Watch(revision, watch_wait));
    revision = view.revision;
    if (!view.fragments.empty() && done(view)) return view;
  }
  return absl::DeadlineExceededError(
      absl::StrCat("no progress after revision ", revision));
}

absl::StatusOr<LeaseView> FakeWorker::WaitForLease(uint32_t fragment) {
  const auto is_due = [fragment](const LeaseView& lease) {
    return lease.fragment == fragment && !lease.delivered;
  };
  ASSIGN_OR_RETURN(const RunView view, WatchUntil([&](const RunView& view) {
                     return std::ranges::any_of(view.leases, is_due);
                   }));
  return *std::ranges::find_if(view.leases, is_due);
}

absl::Status FakeWorker::Beat(const ProgressReport& report) {
  return port_->Report(report).status();
}

absl::Status FakeWorker::Upload(const LeaseView& lease) {
  const FakeUpdate& update = update_[lease.fragment];
  UpdateOffer offer;
  offer.fragment = lease.fragment;
  offer.round = lease.round;
  offer.base_version = lease.base_version;
  offer.base_digest = lease.base_digest;
  offer.bytes = update.bytes;
  offer.digest = update.digest;
  offer.codec = update.codec;
  offer.tokens = 1024 * lease.steps;
  offer.steps = lease.steps;
  offer.loss = 4.0;
  ASSIGN_OR_RETURN(const UploadOutcome outcome,
                   port_->Upload(offer, *update.file, *cancel_));
  if (outcome.kind != UploadOutcome::Kind::kAccepted) {
    return absl::InternalError(
        absl::StrCat("update not accepted: ", outcome.reason));
  }
  return absl::OkStatus();
}

absl::Status FakeWorker::WaitForVersionAfter(uint64_t version,
                                             uint32_t fragment) {
  return WatchUntil([=](const RunView& view) {
           return view.fragments[fragment].version > version;
         })
      .status();
}

absl::Status FakeWorker::Fetch(uint64_t version, const std::string& path,
                               uint32_t fragment) {
  ASSIGN_OR_RETURN(const std::vector<RemoteFile> files,
                   port_->Resolve(fragment, version));
  for (const RemoteFile& file : files) {
    RETURN_IF_ERROR(port_->Download(file.digest, file.bytes, path, *cancel_));
    RETURN_IF_ERROR(FileSystem::Posix()->Remove(path));
  }
  return absl::OkStatus();
}

}  // namespace diloco
