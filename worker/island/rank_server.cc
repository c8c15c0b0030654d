#include "worker/island/rank_server.h"

#include <algorithm>
#include <thread>

#include "common/base/status_macros.h"
#include "common/model/fragments.h"
#include "common/wire/settings_bytes.h"
#include "worker/train/diagnosis.h"
#include "worker/train/gpu_platform.h"
#include "worker/update/host_copy.h"
#include "worker/update/shares.h"

namespace diloco {
namespace {

template <typename T>
RankMessage ToBinary(const std::vector<T>& values) {
  const auto* bytes = reinterpret_cast<const uint8_t*>(values.data());
  return RankMessage::binary({bytes, bytes + values.size() * sizeof(T)});
}

template <typename T>
std::vector<T> FromBinary(const RankMessage& field) {
  std::vector<T> values(field.get_binary().size() / sizeof(T));
  std::copy_n(field.get_binary().begin(), values.size() * sizeof(T),
              reinterpret_cast<uint8_t*>(values.data()));
  return values;
}

Batch GetBatch(const RankMessage& message) {
  Batch part;
  part.ids = FromBinary<int32_t>(message.at("ids"));
  part.counted = FromBinary<uint8_t>(message.at("counted"));
  part.ends = FromBinary<uint8_t>(message.at("ends"));
  part.ids_per_window = message.at("width");
  part.windows = std::ssize(part.ids) / part.ids_per_window;
  part.document_end = message.at("document_end");
  return part;
}

}  // namespace

Batch PartOfBatch(const Batch& batch, int rank, int ranks) {
  const int64_t first = batch.windows * rank / ranks;
  const int64_t end = batch.windows * (rank + 1) / ranks;
  const auto rows = [&]<typename T>(const std::vector<T>& all) {
    const int64_t width = std::ssize(all) / batch.windows;
    return std::vector<T>(all.begin() + first * width,
                          all.begin() + end * width);
  };
  return {.ids = rows(batch.ids),
          .windows = end - first,
          .ids_per_window = batch.ids_per_window,
          .counted = rows(batch.counted),
          .document_end = batch.document_end,
          .ends = rows(batch.ends)};
}

void PutBatch(const Batch& part, BatchTotals totals, RankMessage& message) {
  message["ids"] = ToBinary(part.ids);
  message["counted"] = ToBinary(part.counted);
  message["ends"] = ToBinary(part.ends);
  message["width"] = part.ids_per_window;
  message["document_end"] = part.document_end;
  message["tokens"] = totals.tokens;
  message["windows"] = totals.windows;
}

void RankServer::Serve(RankLinks& links) {
  PinFailureHandler() = [&links](const std::string& details) {
    links.Send(0, {{"op", "unpinned"}, {"details", details}});
  };
  for (const RankChannel channel :
       {RankChannel::kUpdates, RankChannel::kChanges}) {
    std::thread([this, &links, channel] {
      while (true) ServeAnchors(links, channel, links.Receive(0, channel));
    }).detach();
  }
  std::jthread writer;
  while (true) {
    const RankMessage request = links.Receive(0);
    if (request.at("op") == "write_share") {
      writer = std::jthread([&links, finish = BeginShare(request)] {
        links.Send(0, finish(), RankChannel::kCheckpoints);
      });
      links.Send(0, {{"op", "reply"}});
    } else if (request.at("op") == "anchors") {
      ServeAnchors(links, RankChannel::kTraining, request);
    } else if (request.contains("wants_reply")) {
      const absl::StatusOr<RankMessage> reply = Answer(request);
      links.Send(0, reply.ok() ? *reply : ErrorMessage(reply.status()));
    } else if (const absl::Status status = Follow(request); !status.ok()) {
      links.Fail(status);
    }
  }
}

void RankServer::ServeAnchors(RankLinks& links, RankChannel channel,
                              const RankMessage& request) {
  const absl::StatusOr<std::string> bytes = anchor_server_->Answer(request);
  if (!bytes.ok()) links.Fail(bytes.status());
  links.Send(0, {{"op", "reply"}}, channel, *bytes);
}

absl::Status RankServer::Follow(const RankMessage& request) {
  const RankMessage& op = request.at("op");
  if (op == "read")
    return replica_->Read(request.at("buffer"), request.at("first"),
                          request.at("count"), nullptr);
  if (op == "write")
    return replica_->Write(request.at("buffer"), request.at("first"),
                           request.at("count"), nullptr);
  const Batch part = GetBatch(request);
  const BatchTotals totals = {request.at("tokens"), request.at("windows")};
  if (op == "step")
    return replica_->Step(part, totals, request.at("number"), request.at("lr"))
        .status();
  if (!request.contains("revision"))
    return replica_->Evaluate(part, totals, std::nullopt, nullptr).status();
  return replica_
      ->Evaluate(part, totals, request["revision"].get<uint64_t>(),
                 anchors_->values().data())
      .status();
}

absl::StatusOr<RankMessage> RankServer::Answer(const RankMessage& request) {
  const RankMessage& op = request.at("op");
  if (op == "make") return Make(request);
  if (op == "hold") {
    if (rank_.rank != 0) {
      anchor_server_ = std::make_unique<AnchorServer>(layout_, whole_.get(),
                                                      rank_.rank, rank_.ranks);
      anchors_ = &anchor_server_->anchors();
    }
    return RankMessage({{"op", "reply"}});
  }
  if (op == "bandwidth") {
    ASSIGN_OR_RETURN(const Device device, OpenDevice(torch_.device));
    ASSIGN_OR_RETURN(const double rate, MeasureAllReduce(device, rank_));
    return RankMessage({{"op", "reply"}, {"bytes_per_second", rate}});
  }
  if (op == "memory") return Memory();
  return Fetch(request);
}

absl::StatusOr<RankMessage> RankServer::Make(const RankMessage& request) {
  // A device may not have room for two.
  anchors_ = nullptr;
  anchor_server_.reset();
  replica_ = nullptr;
  whole_.reset();
  const auto& bytes = request.at("settings").get_binary();
  ASSIGN_OR_RETURN(const RunSettings settings,
                   ParseRunSettings({bytes.begin(), bytes.end()}));
  ASSIGN_OR_RETURN(layout_, ModelLayout(settings.model, settings.fragments));
  ASSIGN_OR_RETURN(auto made, MakeRankReplica(settings.model, layout_,
                                              settings.train, torch_, rank_));
  replica_ = made.get();
  whole_ = AsReplica(std::move(made));
  return RankMessage({{"op", "reply"}});
}

RankMessage RankServer::Memory() const {
  uint64_t share_bytes = 0;
  for (const auto& range : replica_->Share())
    share_bytes += kStateBuffers * sizeof(float) * range.second;
  for (const Anchors::Held& held : anchors_->AllHeld())
    share_bytes += sizeof(float) * held.values.size();
  return {{"op", "reply"},
          {"room", RoomForCopyBytes()},
          {"node_bytes", share_bytes * rank_.local_ranks}};
}

std::function<RankMessage()> RankServer::BeginShare(
    const RankMessage& request) {
  Values::Reader buffers[kStateBuffers];
  for (size_t i = 0; i < kStateBuffers; ++i)
    buffers[i] = std::bind_front(&RankReplica::ReadShare, replica_, i);
  const ShareRanges ranges = replica_->Share();
  std::vector<Values> share = ValuesOfShare(ranges, buffers);
  RankMessage parts = RankMessage::array();
  for (const Anchors::Held& held : anchors_->AllHeld()) {
    if (held.values.empty()) continue;
    share.emplace_back(held.values);
    parts.push_back(
        {held.name, held.buffer_elements, held.first, held.values.size()});
  }
  const auto write = [this, request, ranges,
                      parts](const std::vector<Values>& values) {
    FileSystem* const fs = FileSystem::Posix();
    RemoveSharesExcept(fs, scratch_, request.at("kept"));
    const absl::StatusOr<Digest> digest = WriteShare(
        fs, SharePath(scratch_, request.at("sequence"), rank_.rank), values);
    if (!digest.ok()) return ErrorMessage(digest.status());
    return RankMessage({{"op", "reply"},
                        {"ranges", ranges},
                        {"parts", parts},
                        {"digest", digest->ToHex()}});
  };
  if (request.at("from_copy").get<bool>()) {
    if (absl::StatusOr<std::vector<Values>> copy = CopyToHost(share);
        copy.ok()) {
      // The copy is freed once it is written, however long the result lives.
      return [write,
              held = std::make_shared<std::vector<Values>>(*std::move(copy))] {
        return write(std::exchange(*held, {}));
      };
    }
  }
  const auto outcome = std::make_shared<const RankMessage>(write(share));
  return [outcome] { return *outcome; };
}

absl::StatusOr<RankMessage> RankServer::Fetch(
    const RankMessage& request) const {
  ASSIGN_OR_RETURN(const auto file,
                   FileSystem::Posix()->OpenForRead(SharePath(
                       scratch_, request.at("sequence"), request.at("rank"))));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  std::string bytes(request.value("count", size_t{0}), '\0');
  RETURN_IF_ERROR(
      file->ReadAt(request.value("first", uint64_t{0}), absl::MakeSpan(bytes)));
  return RankMessage(
      {{"op", "reply"}, {"size", size}, {"bytes", std::move(bytes)}});
}

}  // namespace diloco
