#include "worker/simulate/line_wire.h"

#include <algorithm>
#include <utility>

namespace diloco::sim {

LineWire::LineWire(FiberWorld* world, const std::vector<Line>& lines,
                   const Line& coordinator)
    : world_(world), coordinator_(EndsOf(coordinator)) {
  for (const Line& line : lines) lines_.push_back(EndsOf(line));
}

LineWire::Ends LineWire::EndsOf(const Line& line) {
  return {line.latency, {line.bits_per_second}, {line.bits_per_second}};
}

absl::Duration LineWire::Pass(Direction& direction, uint64_t bytes) const {
  if (bytes == 0 || direction.bits_per_second == 0) return absl::ZeroDuration();
  direction.free = std::max(direction.free, world_->Now()) +
                   absl::Seconds(8.0 * static_cast<double>(bytes) /
                                 direction.bits_per_second);
  return direction.free - world_->Now();
}

absl::StatusOr<std::string> LineWire::Send(const Call& call, Handler handler) {
  Ends* const line = &lines_[static_cast<size_t>(call.worker)];
  const absl::Duration latency =
      call.pipelined ? absl::ZeroDuration() : line->latency;
  auto answer = std::make_shared<AwaitedAnswer>(world_);
  const auto reply = [this, line, latency, answer, chunk = call.chunk_back](
                         absl::StatusOr<std::string> what) {
    const uint64_t bytes = chunk && what.ok() ? what->size() : 0;
    world_->After(latency + std::max(Pass(line->down, bytes),
                                     Pass(coordinator_.up, bytes)),
                  [answer, what = std::move(what)] { answer->Set(what); });
  };
  world_->After(
      latency + std::max(Pass(line->up, call.bytes_out),
                         Pass(coordinator_.down, call.bytes_out)),
      [this, answer, reply, handler = std::move(handler)] {
        if (server_ == nullptr || !server_->alive) {
          return answer->Set(absl::UnavailableError("connection refused"));
        }
        handler(server_, /*damaged=*/false, reply);
      });
  return answer->Await(call);
}

}  // namespace diloco::sim
