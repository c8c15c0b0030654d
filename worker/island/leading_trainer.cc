#include "worker/island/leading_trainer.h"

#include <algorithm>
#include <deque>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "common/base/logging.h"
#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/io/memory_file.h"

namespace diloco {
namespace {

// A message carries this many frames, so a step's request soon gets its turn.
constexpr int64_t kFramesPerMessage = 4;
// The number of an update's messages that are under way while another is
// written.
constexpr size_t kMessagesAhead = 4;
// One TCP connection is slower than the network between an island's nodes.
constexpr int kMostSenders = 4;

// Returns the bytes of the frames of `elements` values.
uint64_t FramesBytes(Codec codec, int64_t elements) {
  return PartFileBytes(codec, elements) - PartPrefixBytes(elements);
}

// Returns the header and table of a file that has only a range of the frames.
std::string PrefixOfShare(const PartPrefix& whole, int64_t first,
                          int64_t elements) {
  const auto begin = whole.frames.begin() + first / kFrameElements;
  std::vector<FrameEntry> frames(begin, begin + FrameCount(elements));
  for (FrameEntry& frame : frames) {
    frame.offset = frame.offset - begin->offset + PartPrefixBytes(elements);
  }
  return SerializePartPrefix(
      {whole.header.codec, whole.header.fragment, first, elements}, frames);
}

const std::string& BytesIn(const RankMessage& message) {
  return message.at("bytes").get_ref<const std::string&>();
}

void AppendBlocks(const RankMessage& reply, std::vector<Digest>& blocks) {
  const std::string& bytes = BytesIn(reply);
  for (size_t at = 0; at < bytes.size(); at += sizeof(Digest)) {
    std::copy_n(&bytes[at], sizeof(Digest), blocks.emplace_back().bytes.data());
  }
}

class LeadingTrainer final : public Trainer {
 public:
  LeadingTrainer(Layout layout, std::shared_ptr<Replica> model, int ranks,
                 RankLinks& links, CollectiveWatch& watch, TakeMode mode)
      : Trainer(std::move(layout), std::move(model), ranks),
        links_(links),
        watch_(watch),
        take_mode_(mode),
        delivered_(own_layout.fragments.size()) {}

  absl::Status Rewind(uint32_t fragment) override {
    Together("reset to the global model", Request("rewind", fragment),
             [&] { return Trainer::Rewind(fragment); });
    return absl::OkStatus();
  }

  absl::StatusOr<Ticket> Take(uint32_t fragment, TakeOptions options) override {
    options.copy |= take_mode_ == TakeMode::kAlwaysCopy;
    absl::StatusOr<Ticket> ticket;
    Together("reading of an update",
             Request("take", fragment,
                     {{"copy", options.copy},
                      {"flatten", options.flatten},
                      {"keep", options.keep},
                      {"feedback", options.feedback},
                      {"again", options.again}}),
             [&] {
               ticket = Trainer::Take(fragment, options);
               return ticket.status();
             });
    return ticket;
  }

  absl::StatusOr<Digest> WriteUpdate(const Ticket& ticket,
                                     const FileOptions& options,
                                     WritableFile& file) override {
    const uint32_t fragment = ticket.fragment;
    // Without a copy, the ranks' training threads read their parameters now.
    const RankChannel channel =
        ticket.options.copy ? RankChannel::kUpdates : RankChannel::kTraining;
    MutexLock lock(&updates_);
    SendToAll(Request("encode", fragment,
                      {{"codec", options.codec},
                       {"stochastic", options.rounding.stochastic},
                       {"seed", options.rounding.seed}}),
              channel);
    OrFail(encoded_.Reserve(
        PartFileBytes(options.codec, division(fragment).own().count)));
    OrFail(Trainer::WriteUpdate(ticket, options, encoded_).status());
    ReceiveFromAll(channel);
    PartEncoding encoding;
    encoding.write_back = options.write_back;
    PartWriter writer(
        &file,
        {options.codec, fragment, 0, layout().fragments[fragment].elements},
        encoding);
    RETURN_IF_ERROR(JoinFrames(fragment, options.codec, writer));
    if (!ticket.options.copy) encoded_.Take();  // Frees the share's memory.
    return writer.Finish();
  }

  void SettleResidual(uint32_t fragment, Fate fate) override {
    Together("change of the residual",
             Request("settle", fragment, {{"fate", fate}}), [&] {
               Trainer::SettleResidual(fragment, fate);
               return absl::OkStatus();
             });
  }

  absl::Status ReturnResidual(uint32_t fragment, float kept,
                              const Observer& observe) override {
    Together("return of the residual",
             Request("return", fragment, {{"kept", kept}}),
             [&] { return Trainer::ReturnResidual(fragment, kept, observe); });
    return absl::OkStatus();
  }

  absl::Status Merge(uint32_t fragment, const PartReader& change,
                     MergeMode mode, float mix) override {
    RETURN_IF_ERROR(Deliver(fragment, change));
    Together("merge of the model",
             Request("merge", fragment, {{"mode", mode}, {"mix", mix}}),
             [&] { return Trainer::Merge(fragment, change, mode, mix); });
    delivered_[fragment].clear();
    return absl::OkStatus();
  }

  absl::Status AdoptRange(uint32_t fragment, ElementRange range,
                          absl::Span<const float> values, MergeMode mode,
                          float mix) override {
    Deal("loading of the model",
         Request("adopt", fragment, {{"mode", mode}, {"mix", mix}}), range,
         values, [&](absl::Span<const float> own) {
           return Trainer::AdoptRange(fragment, range, own, mode, mix);
         });
    return absl::OkStatus();
  }

  absl::Status RestoreRange(absl::string_view name, uint32_t fragment,
                            ElementRange range,
                            absl::Span<const float> values) override {
    Deal("loading of a checkpoint",
         Request("restore", fragment, {{"name", std::string(name)}}), range,
         values, [&](absl::Span<const float> own) {
           return Trainer::RestoreRange(name, fragment, range, own);
         });
    return absl::OkStatus();
  }

  std::vector<Digest> Blocks(uint32_t fragment) override {
    SendToAll(Request("blocks", fragment), RankChannel::kTraining);
    std::vector<Digest> blocks = Trainer::Blocks(fragment);
    for (const RankMessage& reply : ReceiveFromAll(RankChannel::kTraining)) {
      AppendBlocks(reply, blocks);
    }
    return blocks;
  }

  absl::StatusOr<std::vector<Digest>> BlocksAfter(
      uint32_t fragment, const PartReader& change) override {
    RETURN_IF_ERROR(Deliver(fragment, change));
    MutexLock lock(&changes_);
    SendToAll(Request("blocks_after", fragment), RankChannel::kChanges);
    absl::StatusOr<std::vector<Digest>> blocks =
        Trainer::BlocksAfter(fragment, change);
    OrFail(blocks.status());
    for (const RankMessage& reply : ReceiveFromAll(RankChannel::kChanges)) {
      AppendBlocks(reply, *blocks);
    }
    return blocks;
  }

 private:
  static RankMessage Request(const char* call, uint32_t fragment,
                             RankMessage request = RankMessage::object()) {
    request["op"] = "anchors";
    request["call"] = call;
    request["fragment"] = fragment;
    return request;
  }

  void OrFail(const absl::Status& status) {
    if (!status.ok()) links_.Fail(status);
  }
  void SendToAll(const RankMessage& request, RankChannel channel) {
    for (int rank = 1; rank < ranks(); ++rank) {
      links_.Send(rank, request, channel);
    }
  }
  std::vector<RankMessage> ReceiveFromAll(RankChannel channel) {
    std::vector<RankMessage> replies(ranks() - 1);
    for (int rank = 1; rank < ranks(); ++rank) {
      replies[rank - 1] = links_.Receive(rank, channel);
    }
    return replies;
  }

  // Returns once every rank has finished, so that a request on another channel
  // cannot overtake this one.
  void Together(const char* kind, const RankMessage& request,
                absl::FunctionRef<absl::Status()> own) {
    const CollectiveWatch::Operation watched(watch_, kind);
    SendToAll(request, RankChannel::kTraining);
    OrFail(own());
    ReceiveFromAll(RankChannel::kTraining);
  }

  // Works like Together, and gives each rank its part of the values of a range.
  void Deal(const char* kind, RankMessage request, ElementRange range,
            absl::Span<const float> values,
            absl::FunctionRef<absl::Status(absl::Span<const float>)> own) {
    const CollectiveWatch::Operation watched(watch_, kind);
    const Division divided = division(request["fragment"]).Within(range);
    const auto part_of = [&](int rank) {
      const ElementRange part = divided.parts()[rank];
      return values.subspan(part.count == 0 ? 0 : part.first - range.first,
                            part.count);
    };
    request["first"] = range.first;
    request["count"] = range.count;
    for (int rank = 1; rank < ranks(); ++rank) {
      const absl::Span<const float> part = part_of(rank);
      links_.Send(rank, request, RankChannel::kTraining,
                  absl::string_view(reinterpret_cast<const char*>(part.data()),
                                    part.size() * sizeof(float)));
    }
    OrFail(own(part_of(0)));
    ReceiveFromAll(RankChannel::kTraining);
  }

  // Appends the frames that the ranks have encoded, in order.
  absl::Status JoinFrames(uint32_t fragment, Codec codec, PartWriter& writer)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(updates_) {
    const uint64_t stride = EncodedBytes(codec, kFrameElements);
    int64_t next_frame = 0;
    absl::Status status;
    // After an error the remaining replies are still received.
    const auto append = [&](const char* bytes, int64_t elements) {
      const int64_t first = next_frame;
      next_frame += FrameCount(elements);
      if (!status.ok()) return;
      status = writer.AppendEncoded(
          FrameCount(elements), [&](int64_t frame, absl::Span<char> out) {
            std::copy_n(bytes + (frame - first) * stride, out.size(),
                        out.begin());
            return absl::OkStatus();
          });
    };
    const std::vector<ElementRange>& shares = division(fragment).parts();
    ASSIGN_OR_RETURN(const absl::Span<const char> own, encoded_.Map());
    append(&own[PartPrefixBytes(shares[0].count)], shares[0].count);

    std::deque<std::pair<int, int64_t>> asked;  // Pairs of rank and elements.
    const auto receive = [&] {
      const RankMessage reply =
          links_.Receive(asked.front().first, RankChannel::kUpdates);
      const int64_t elements = asked.front().second;
      DILOCO_CHECK(BytesIn(reply).size() == FramesBytes(codec, elements));
      append(BytesIn(reply).data(), elements);
      asked.pop_front();
    };
    constexpr int64_t kStep = kFramesPerMessage * kFrameElements;
    for (int rank = 1; rank < ranks(); ++rank) {
      const int64_t count = shares[rank].count;
      for (int64_t at = 0; at < count && status.ok(); at += kStep) {
        const int64_t elements = std::min(kStep, count - at);
        const uint64_t offset =
            PartPrefixBytes(count) + at / kFrameElements * stride;
        links_.Send(rank,
                    Request("frames", fragment,
                            {{"offset", offset},
                             {"size", FramesBytes(codec, elements)}}),
                    RankChannel::kUpdates);
        asked.emplace_back(rank, elements);
        if (asked.size() > kMessagesAhead) receive();
      }
    }
    while (!asked.empty()) receive();
    return status;
  }

  // Verifies a change, and gives each rank its frames unless it has them.
  absl::Status Deliver(uint32_t fragment, const PartReader& change) {
    RETURN_IF_ERROR(Check(fragment, change));
    if (change.header().elements != layout().fragments[fragment].elements) {
      return absl::InvalidArgumentError(
          "the change lacks a part of its fragment");
    }
    std::string bytes(PartPrefixBytes(change.header().elements), '\0');
    RETURN_IF_ERROR(change.file().ReadAt(0, absl::MakeSpan(bytes)));
    if (bytes == delivered_[fragment]) return absl::OkStatus();
    ASSIGN_OR_RETURN(const PartPrefix prefix, ParsePartPrefix(bytes));
    MutexLock lock(&changes_);
    const int senders =
        std::min({kMostSenders, ranks() - 1, ParallelThreads()});
    std::vector<std::jthread> threads(senders);
    for (int i = 0; i < senders; ++i) {
      threads[i] = std::jthread([&, i] {
        for (int rank = 1 + i; rank < ranks(); rank += senders) {
          SendShare(rank, prefix, change);
        }
      });
    }
    threads.clear();
    delivered_[fragment] = std::move(bytes);
    return absl::OkStatus();
  }

  // Sends a rank its frames as a part file of their own.
  void SendShare(int rank, const PartPrefix& prefix, const PartReader& change) {
    const uint32_t fragment = prefix.header.fragment;
    const ElementRange share = division(fragment).parts()[rank];
    if (share.count == 0) return;
    const int64_t first = share.first - layout().fragments[fragment].first;
    const uint64_t size = PartFileBytes(prefix.header.codec, share.count);
    uint64_t offset = 0;
    const auto send = [&](absl::string_view bytes) {
      links_.Send(
          rank,
          Request("change", fragment, {{"offset", offset}, {"size", size}}),
          RankChannel::kChanges, bytes);
      // Each reply is awaited one message late, which keeps the link busy.
      if (offset > 0) links_.Receive(rank, RankChannel::kChanges);
      offset += bytes.size();
    };
    send(PrefixOfShare(prefix, first, share.count));
    const uint64_t most =
        kFramesPerMessage * EncodedBytes(prefix.header.codec, kFrameElements);
    absl::string_view rest(change.FrameBytes(first / kFrameElements).data(),
                           size - offset);
    for (; !rest.empty(); rest.remove_prefix(std::min(most, rest.size()))) {
      send(rest.substr(0, most));
    }
    links_.Receive(rank, RankChannel::kChanges);
  }

  RankLinks& links_;
  CollectiveWatch& watch_;
  const TakeMode take_mode_;
  // Each is held for a whole exchange on the channel of its name.
  Mutex updates_, changes_;
  MemoryFile encoded_ ABSL_GUARDED_BY(updates_);  // Rank 0's share.
  // For each fragment, the header and the table of checksums of the change that
  // the ranks have. Only one thread at a time works on a fragment.
  std::vector<std::string> delivered_;
};

}  // namespace

std::unique_ptr<Trainer> MakeLeadingTrainer(Layout layout,
                                            std::shared_ptr<Replica> replica,
                                            int ranks, RankLinks& links,
                                            CollectiveWatch& watch,
                                            TakeMode mode) {
  return std::make_unique<LeadingTrainer>(std::move(layout), std::move(replica),
                                          ranks, links, watch, mode);
}

}  // namespace diloco
