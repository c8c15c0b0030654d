#include "worker/island/rank_server.h"

#include <algorithm>

#include "common/base/status_macros.h"
#include "common/model/fragments.h"
#include "common/wire/settings_bytes.h"
#include "worker/sync/device_watch.h"
#include "worker/train/diagnosis.h"
#include "worker/train/spare_memory.h"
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

absl::Status DoesNotFit() {
  return absl::DataLossError(
      "the checkpoint's shares do not fit the model; remove scratch to join "
      "afresh");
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

absl::Status RankServer::Follow(const RankMessage& request) {
  const RankMessage& op = request.at("op");
  if (op == "load_share") return LoadShare(request);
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
                 anchors().values().data())
      .status();
}

absl::StatusOr<RankMessage> RankServer::Answer(const RankMessage& request) {
  const RankMessage& op = request.at("op");
  if (op == "make") return Make(request);
  if (op == "hold") {
    if (rank_.rank != 0) HoldAnchors(layout_, whole_.get(), rank_.ranks);
    return RankMessage({{"op", "reply"}});
  }
  if (op == "bandwidth") {
    ASSIGN_OR_RETURN(const Device device, OpenDevice(torch_.device));
    ASSIGN_OR_RETURN(const double rate, MeasureAllReduce(device, rank_));
    return RankMessage({{"op", "reply"}, {"bytes_per_second", rate}});
  }
  return SyncServer::Answer(request);
}

absl::StatusOr<RankMessage> RankServer::Make(const RankMessage& request) {
  // A device may not have room for two.
  {
    const DeviceWatch::Call watched("release of the model");
    DropAnchors();
    replica_ = nullptr;
    whole_.reset();
  }
  const auto& bytes = request.at("settings").get_binary();
  ASSIGN_OR_RETURN(const RunSettings settings,
                   ParseRunSettings({bytes.begin(), bytes.end()}));
  ASSIGN_OR_RETURN(layout_, ModelLayout(settings.model, settings.fragments));
  RankOptions rank = rank_;
  rank.sharding = request.at("shard");
  ASSIGN_OR_RETURN(auto made, MakeRankReplica(settings.model, layout_,
                                              settings.train, torch_, rank));
  replica_ = made.get();
  whole_ = AsReplica(std::move(made));
  if (!request.value("choosing", false)) return RankMessage({{"op", "reply"}});
  ASSIGN_OR_RETURN(const Device device, OpenDevice(torch_.device));
  ASSIGN_OR_RETURN(const bool further,
                   ShouldShardFurther(device, settings, layout_, rank));
  return RankMessage({{"op", "reply"}, {"shard_further", further}});
}

absl::Status RankServer::LoadShare(const RankMessage& request) {
  ASSIGN_OR_RETURN(const auto file,
                   FileSystem::Posix()->OpenForRead(OwnSharePath(request)));
  ASSIGN_OR_RETURN(const absl::Span<const char> bytes, file->Map());
  const auto* next = reinterpret_cast<const float*>(bytes.data());
  const auto advance = [&](int64_t count) {
    next += count;
    // Mapped pages would raise the peak by which RoomForCopyBytes judges.
    file->ReleaseMapped();
  };
  const bool whole = !request.at("optimizer_only").get<bool>();
  const auto ranges = request.at("ranges").get<std::vector<ShareRanges>>();
  const size_t waves = std::ranges::max(ranges, {}, &ShareRanges::size).size();
  for (size_t buffer = 0; buffer < kStateBuffers; ++buffer) {
    for (size_t wave = 0; wave < waves; ++wave) {
      std::vector<ElementRange> parts(ranges.size());
      for (size_t rank = 0; rank < ranges.size(); ++rank) {
        if (wave < ranges[rank].size())
          parts[rank] = {ranges[rank][wave].first, ranges[rank][wave].second};
        if (parts[rank].end() > layout_.elements) return DoesNotFit();
      }
      const Division division(std::move(parts), rank_.rank);
      if (whole || IsOptimizerBuffer(kStateNames[buffer]))
        RETURN_IF_ERROR(replica_->WriteState(buffer, division, next));
      advance(division.own().count);
    }
  }
  for (const RankMessage& part : request.at("parts")) {
    if (whole) RETURN_IF_ERROR(RestorePart(part, next));
    advance(part.at(2));
  }
  return absl::OkStatus();
}

absl::Status RankServer::RestorePart(const RankMessage& part,
                                     const float* values) {
  const std::string name = part.at(0);
  for (uint32_t i = 0; i < layout_.fragments.size(); ++i) {
    const bool of_fragment = IsBufferOf(i, name);
    const ElementRange own = anchors().division(i).own();
    const int64_t first =
        own.first - (of_fragment ? layout_.fragments[i].first : 0);
    if ((of_fragment || name == kAnchorBuffer) && part.at(1) == first &&
        part.at(2) == own.count) {
      // Rank 0's own override would deal the values out.
      return anchors().Anchors::RestoreRange(
          name, i, own, {values, static_cast<size_t>(own.count)});
    }
  }
  return DoesNotFit();
}

uint64_t RankServer::StateBytes() const {
  uint64_t bytes = 0;
  for (const auto& range : replica_->Share())
    bytes += kStateBuffers * sizeof(float) * range.second;
  return bytes;
}

absl::StatusOr<SyncServer::State> RankServer::ReadState() {
  Values::Reader buffers[kStateBuffers];
  for (size_t i = 0; i < kStateBuffers; ++i)
    buffers[i] = std::bind_front(&RankReplica::ReadShare, replica_, i);
  const ShareRanges ranges = replica_->Share();
  return State{ranges, ValuesOfShare(ranges, buffers)};
}

}  // namespace diloco
