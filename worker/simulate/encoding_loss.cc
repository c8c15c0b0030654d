#include "worker/simulate/encoding_loss.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "common/base/status_macros.h"
#include "common/tensor/part_file.h"

namespace diloco::sim {
namespace {

class TextFile final : public ReadableFile {
 public:
  explicit TextFile(const std::string& text) : text_(text) {}
  absl::Status ReadAt(uint64_t offset, absl::Span<char> out) const override {
    if (offset + out.size() > text_.size()) {
      return absl::OutOfRangeError("beyond the end");
    }
    std::copy_n(text_.data() + offset, out.size(), out.data());
    return absl::OkStatus();
  }
  absl::StatusOr<uint64_t> Size() const override { return text_.size(); }
  absl::StatusOr<absl::Span<const char>> Map() override {
    return absl::MakeConstSpan(text_.data(), text_.size());
  }

 private:
  const std::string& text_;
};

struct WrittenText final : WritableFile {
  absl::Status WriteAt(uint64_t offset, absl::string_view bytes) override {
    text.resize(std::max(text.size(), offset + bytes.size()));
    std::ranges::copy(bytes, &text[offset]);
    return absl::OkStatus();
  }
  absl::Status Sync() override { return absl::OkStatus(); }
  void StartWriteBack() override {}
  absl::Status Truncate(uint64_t size) override {
    text.resize(size);
    return absl::OkStatus();
  }
  absl::Status Reserve(uint64_t) override { return absl::OkStatus(); }
  absl::StatusOr<uint64_t> Size() const override { return text.size(); }

  std::string text;
};

double SumOfSquares(const std::vector<float>& values) {
  double sum = 0;
  for (const float value : values) sum += double{value} * double{value};
  return sum;
}

}  // namespace

absl::StatusOr<std::vector<float>> DecodeUpdate(const std::string& content) {
  ASSIGN_OR_RETURN(const PartReader reader,
                   PartReader::Open(std::make_unique<TextFile>(content),
                                    "an offered update"));
  std::vector<float> values(static_cast<size_t>(reader.header().elements));
  for (int64_t i = 0; i < reader.frames(); ++i) {
    RETURN_IF_ERROR(
        reader.ReadFrame(i, absl::MakeSpan(values).subspan(
                                static_cast<size_t>(i * kFrameElements),
                                static_cast<size_t>(reader.FrameElements(i)))));
  }
  return values;
}

absl::Status EncodingLoss::BeforeTake(const RunSettings& settings,
                                      Anchors& anchors, uint32_t fragment) {
  error_feedback_ = settings.error_feedback;
  constexpr size_t kValues = 256;
  if (EncodedBytes(settings.codec_up, kValues) >= 2 * kValues)
    return absl::OkStatus();
  // An extra take, encoded without loss, shows what the codec is given.
  ASSIGN_OR_RETURN(const Anchors::Ticket ticket,
                   anchors.Take(fragment, {.flatten = settings.flatten}));
  WrittenText exact;
  PartWriter writer(&exact, {Codec::kFp32, fragment, 0,
                             anchors.layout().fragments[fragment].elements});
  RETURN_IF_ERROR(anchors.Encode(ticket, writer));
  RETURN_IF_ERROR(writer.Finish().status());
  ASSIGN_OR_RETURN(fragments_[fragment].taken, DecodeUpdate(exact.text));
  return absl::OkStatus();
}

void EncodingLoss::Returned(uint32_t fragment, absl::Span<const float> update) {
  const auto of = fragments_.find(fragment);
  if (of == fragments_.end()) return;
  std::vector<float>& lost = of->second.lost;
  for (size_t i = 0; i < lost.size(); ++i) lost[i] -= update[i];
}

void EncodingLoss::Offered(const UpdateOffer& offer,
                           const std::string& content) {
  const auto of = fragments_.find(offer.fragment);
  if (of == fragments_.end()) return;
  absl::StatusOr<std::vector<float>> sent = DecodeUpdate(content);
  // A damaged file is made anew, and offered again.
  if (sent.ok()) of->second.sent = *std::move(sent);
}

void EncodingLoss::Settled(const UpdateOffer& offer,
                           const UploadOutcome& outcome) {
  const auto found = fragments_.find(offer.fragment);
  if (found == fragments_.end()) return;
  Fragment& of = found->second;
  // What comes late stays in the local values, and is taken again. What was
  // refused is part of the next residual, or is nothing that the codec lost.
  if (outcome.kind == UploadOutcome::Kind::kLate ||
      (outcome.kind == UploadOutcome::Kind::kRefused && !error_feedback_) ||
      of.taken.size() != of.sent.size()) {
    return;
  }
  of.squares += SumOfSquares(of.taken);
  ++of.takes;
  of.lost.resize(of.taken.size());
  const bool accepted = outcome.kind == UploadOutcome::Kind::kAccepted;
  for (size_t i = 0; i < of.taken.size(); ++i) {
    of.lost[i] += of.taken[i] - (accepted ? of.sent[i] : 0.0f);
  }
  of.taken = {};
  of.sent = {};
}

double EncodingLoss::InUpdates() const {
  double lost = 0;
  double update = 0;
  for (const auto& [number, of] : fragments_) {
    if (of.takes == 0) continue;
    lost += SumOfSquares(of.lost);
    update += of.squares / static_cast<double>(of.takes);
  }
  return update > 0 ? std::sqrt(lost / update) : 0;
}

}  // namespace diloco::sim
