#include "worker/island/anchor_server.h"

#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

std::string JoinedBlocks(const std::vector<Digest>& blocks) {
  std::string bytes;
  for (const Digest& block : blocks) bytes += block.ToBytes();
  return bytes;
}

ElementRange RangeIn(const RankMessage& request) {
  return {request.at("first"), request.at("count")};
}

absl::Span<const float> ValuesIn(const RankMessage& request) {
  const auto& bytes = request.at("bytes").get_ref<const std::string&>();
  return {reinterpret_cast<const float*>(bytes.data()),
          bytes.size() / sizeof(float)};
}

}  // namespace

AnchorServer::AnchorServer(Layout layout, Parameters* local, int rank,
                           int ranks)
    : layout_(std::move(layout)),
      anchors_(layout_, local, rank, ranks),
      fragments_(layout_.fragments.size()) {}

absl::StatusOr<std::string> AnchorServer::Answer(const RankMessage& request) {
  const RankMessage& call = request.at("call");
  const uint32_t fragment = request.at("fragment");
  if (call == "blocks") return JoinedBlocks(anchors_.Blocks(fragment));
  if (call == "blocks_after") {
    const std::optional<PartReader>& change = fragments_[fragment].change;
    if (!change.has_value()) return std::string();
    ASSIGN_OR_RETURN(const std::vector<Digest> blocks,
                     anchors_.BlocksAfter(fragment, *change));
    return JoinedBlocks(blocks);
  }
  if (call == "frames") {
    std::string bytes(request.at("size").get<size_t>(), '\0');
    const uint64_t offset = request.at("offset");
    RETURN_IF_ERROR(encoded_.ReadAt(offset, absl::MakeSpan(bytes)));
    // A take that saves the copy also saves this memory for the change.
    if (!fragments_[fragment].ticket.options.copy &&
        offset + bytes.size() == *encoded_.Size()) {
      encoded_.Take();
    }
    return bytes;
  }
  RETURN_IF_ERROR(Follow(fragment, request));
  return std::string();
}

absl::Status AnchorServer::Follow(uint32_t fragment,
                                  const RankMessage& request) {
  const RankMessage& call = request.at("call");
  if (call == "encode") return Encode(fragment, request);
  if (call == "change") return ReceiveChange(fragment, request);
  if (call == "rewind") return anchors_.Rewind(fragment);
  if (call == "take") {
    ASSIGN_OR_RETURN(
        fragments_[fragment].ticket,
        anchors_.Take(fragment, {.copy = request.at("copy"),
                                 .flatten = request.at("flatten"),
                                 .keep = request.at("keep"),
                                 .feedback = request.at("feedback"),
                                 .again = request.at("again")}));
    return absl::OkStatus();
  }
  if (call == "settle") {
    anchors_.SettleResidual(fragment, request.at("fate"));
    return absl::OkStatus();
  }
  if (call == "return") {
    return anchors_.ReturnResidual(fragment, request.at("kept"), nullptr);
  }
  if (call == "merge") {
    const std::optional<PartReader> change =
        std::exchange(fragments_[fragment].change, std::nullopt);
    return anchors_.MergeShare(fragment, change ? &*change : nullptr,
                               request.at("mode"), request.at("mix"));
  }
  if (call == "adopt") {
    return anchors_.AdoptRange(fragment, RangeIn(request), ValuesIn(request),
                               request.at("mode"), request.at("mix"));
  }
  if (call == "restore") {
    return anchors_.RestoreRange(request.at("name").get<std::string>(),
                                 fragment, RangeIn(request), ValuesIn(request));
  }
  return absl::UnimplementedError(absl::StrCat("unknown call ", call.dump()));
}

absl::Status AnchorServer::Encode(uint32_t fragment,
                                  const RankMessage& request) {
  const Anchors::FileOptions options = {
      request.at("codec"), {request.at("stochastic"), request.at("seed")}};
  RETURN_IF_ERROR(encoded_.Reserve(
      PartFileBytes(options.codec, anchors_.division(fragment).own().count)));
  return anchors_.WriteUpdate(fragments_[fragment].ticket, options, encoded_)
      .status();
}

absl::Status AnchorServer::ReceiveChange(uint32_t fragment,
                                         const RankMessage& request) {
  Fragment& own = fragments_[fragment];
  const uint64_t offset = request.at("offset"), size = request.at("size");
  if (offset == 0) {
    own.change.reset();
    own.arriving = std::make_unique<MemoryFile>();
    RETURN_IF_ERROR(own.arriving->Reserve(size));
  }
  const auto& bytes = request.at("bytes").get_ref<const std::string&>();
  RETURN_IF_ERROR(own.arriving->WriteAt(offset, bytes));
  if (offset + bytes.size() < size) return absl::OkStatus();
  ASSIGN_OR_RETURN(own.change, PartReader::Open(std::move(own.arriving),
                                                "the change from rank 0"));
  return own.change->Verify();
}

}  // namespace diloco
