#include "common/transfer/text_download.h"

#include <algorithm>
#include <utility>

#include "common/base/status_macros.h"
#include "common/transfer/range_mover.h"

namespace diloco {

absl::StatusOr<std::string> DownloadText(Transport* transport,
                                         TransferOptions options,
                                         const v1::ReadTextRequest& request,
                                         const TransferCancel& cancel) {
  constexpr int kMostFruitless = 3;
  options.rank = LinkQueue::kTextRank;
  options.show_progress = false;
  Transfer transfer(transport, options, "download of text", "downloading",
                    request.bytes(), cancel);
  const auto fetch = [&](RangeCall& range) {
    for (v1::ReadTextRequest part = request; range.on_wire < range.bytes;) {
      part.set_offset(request.offset() + range.offset + range.on_wire);
      part.set_bytes(std::min(kMaxChunkBytes, range.bytes - range.on_wire));
      v1::ReadTextResponse response;
      RETURN_IF_ERROR(transport->Call(Method::kReadText, part, &response,
                                      options.progress_limit, &range.group));
      transfer.Count(WireBytes(part), WireBytes(response));
      range.on_wire += response.data().size();
      range.received.push_back(std::move(*response.mutable_data()));
      if (range.received.back().size() != part.bytes())
        return absl::OutOfRangeError("the text has ended");
    }
    return absl::OkStatus();
  };
  std::string text;
  bool answered = false;  // Whether the last range received a reply.
  const auto append = [&](const RangeCall& range) {
    for (const std::string& data : range.received) text += data;
    answered = !range.received.empty();
    return absl::OkStatus();
  };
  RangeMover mover(&transfer, fetch, append);
  for (int fruitless = 0;;) {
    const size_t before = text.size();
    absl::Status status = transport->Connect(options.control_deadline,
                                             {&cancel, options.shutdown});
    // The length is unknown, so nothing is requested ahead.
    if (status.ok()) status = mover.Run(before, /*at_once=*/1);
    if (status.ok() || (answered && absl::IsOutOfRange(status))) return text;
    if (absl::IsDeadlineExceeded(status)) transport->Renew();
    fruitless = text.size() > before ? 0 : fruitless + 1;
    // The caller retries too, but from the first byte.
    if (text.empty() || fruitless == kMostFruitless || !IsTransient(status))
      return status;
    if (fruitless == 0) transfer.ResetBackoff();
    RETURN_IF_ERROR(transfer.PauseAfter(status));
  }
}

}  // namespace diloco
