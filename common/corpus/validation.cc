#include "common/corpus/validation.h"

#include <algorithm>
#include <utility>

#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr size_t kMostSampledPieces = 256;
constexpr uint64_t kFewestSequences = 8;
constexpr uint64_t kDocumentsForOne =
    20;  // At most one of so many is held out.
constexpr uint64_t kTokensToLookAt = 16 << 10;

class Sampler {
 public:
  Sampler(const RecipeSource& source, uint64_t seq_len, uint64_t stride)
      : seq_len_(seq_len), stride_(stride) {
    for (const RecipeFile& file : source.files)
      source_bytes_ += TextBytesOf(source, file);
  }

  uint64_t tokens() const { return tokens_; }
  SourceSample& sample() { return sample_; }

  // Holds out documents until they have `until` tokens.
  void Take(const EncodedDocument& document, uint64_t until) {
    if (documents_ == 0)
      sample_.begins_with_marker = !document.marker_warning.empty();
    with_separator_ += document.has_separator_inside ? 1 : 0;
    sample_.has_records |= document.form == DocumentForm::kJsonLines ||
                           document.form == DocumentForm::kTable;
    sample_.read_tokens += document.ids.size();
    sample_.read_bytes += document.text_bytes;
    const uint64_t fingerprint = document.fingerprint();
    const bool is_new = ++copies_[fingerprint] == 1;
    due_ |= documents_++ % stride_ == 1 % stride_;
    const bool dispensable =
        stride_ == 1 || 5 * document.text_bytes <= source_bytes_;
    if (!due_ || !is_new || !dispensable || tokens_ >= until) return;
    due_ = false;
    const std::vector<int32_t> ids =
        Excerpt(document.ids, until - tokens_, fingerprint);
    tokens_ += ids.size();
    chosen_.push_back({fingerprint, ids,
                       static_cast<double>(document.text_bytes * ids.size()) /
                           static_cast<double>(document.ids.size())});
  }

  SourceSample Finish() {
    for (const Chosen& one : chosen_) {
      // Holding out a document removes all its copies from the training text.
      if (stride_ > 1 && copies_[one.fingerprint] > 1) continue;
      sample_.ids.insert(sample_.ids.end(), one.ids.begin(), one.ids.end());
      sample_.fingerprints.push_back(one.fingerprint);
      sample_.text_bytes += one.text_bytes;
    }
    sample_.has_separators_inside = 2 * with_separator_ > documents_;
    return std::move(sample_);
  }

 private:
  struct Chosen {
    uint64_t fingerprint;
    std::vector<int32_t> ids;
    double text_bytes;
  };

  // The beginning of a long document is not typical of it, so that only
  // completes the open sequence. The rest begins at a random place and wraps
  // around.
  std::vector<int32_t> Excerpt(std::vector<int32_t> ids, uint64_t most,
                               uint64_t random) const {
    if (ids.size() <= most) return ids;
    const auto rest = absl::MakeSpan(ids).subspan(
        std::min(most, (seq_len_ - tokens_ % seq_len_) % seq_len_));
    std::rotate(rest.begin(), rest.begin() + random % rest.size(), rest.end());
    ids.resize(most);
    return ids;
  }

  const uint64_t seq_len_;
  const uint64_t stride_;
  uint64_t source_bytes_ = 0;
  uint64_t documents_ = 0;
  uint64_t with_separator_ = 0;
  uint64_t tokens_ = 0;
  bool due_ = false;
  std::map<uint64_t, uint64_t> copies_;
  std::vector<Chosen> chosen_;
  SourceSample sample_;
};

}  // namespace

absl::StatusOr<SourceSample> SampleSource(const RecipeSource& source,
                                          const std::vector<TextPiece>& pieces,
                                          SourceReader& reader,
                                          DocumentEncoder& encoder,
                                          const SampleRequest& request) {
  const size_t planned = std::min(request.pieces, pieces.size());
  if (planned == 0) return SourceSample();
  Sampler sampler(source, request.seq_len,
                  request.own_split
                      ? 1
                      : std::max<uint64_t>(2, (kDocumentsForOne * planned +
                                               pieces.size() - 1) /
                                                  pieces.size()));
  SourceSample& sample = sampler.sample();
  const uint64_t least =
      std::min(request.tokens, kFewestSequences * request.seq_len);
  for (size_t i = 0; i < pieces.size(); ++i) {
    const bool enough = sampler.tokens() >= least && sample.read_tokens > 0;
    if (i == kMostSampledPieces || (i >= planned && enough)) {
      sample.read_all = false;
      break;
    }
    const uint64_t share = request.tokens * std::min(i + 1, planned) / planned;
    const uint64_t until =
        share == request.tokens ? share : share - share % request.seq_len;
    RETURN_IF_ERROR(reader.Encode(
        pieces[i], encoder,
        [&](const EncodedDocument& document) -> absl::StatusOr<bool> {
          sampler.Take(document, until);
          const bool more =
              sampler.tokens() < until || sample.read_tokens < kTokensToLookAt;
          sample.read_all &= more;
          return more;
        }));
  }
  return sampler.Finish();
}

}  // namespace diloco
