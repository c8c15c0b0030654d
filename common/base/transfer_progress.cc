#include "common/base/transfer_progress.h"

#include <cmath>

#include "absl/strings/str_format.h"
#include "common/base/log_output.h"

namespace diloco {
namespace {

constexpr absl::Duration kFirstDrawAfter = absl::Seconds(1);
constexpr absl::Duration kRedrawEvery = absl::Milliseconds(250);

}  // namespace

TransferProgress::~TransferProgress() {
  if (drawn_) SetStatusLine(this, "");
}

void TransferProgress::Update(uint64_t bytes) {
  const Instant now = clock_->Now();
  if (!first_bytes_.has_value() || bytes <= *first_bytes_) {
    first_bytes_ = bytes;
    first_at_ = now;
    next_draw_ = now + kFirstDrawAfter;
    return;
  }
  if (now < next_draw_) return;
  next_draw_ = now + kRedrawEvery;
  drawn_ = true;
  const double rate = static_cast<double>(bytes - *first_bytes_) /
                      absl::ToDoubleSeconds(now - first_at_);
  const double left = static_cast<double>(total_bytes_ - bytes) / rate;
  SetStatusLine(
      this,
      absl::StrFormat("%s %d%% of %.1f MB, %.1f MB/s, %s left", verb_,
                      100 * bytes / total_bytes_,
                      static_cast<double>(total_bytes_) / 1e6, rate / 1e6,
                      absl::FormatDuration(absl::Seconds(std::ceil(left)))));
}

}  // namespace diloco
