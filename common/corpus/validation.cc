#include "common/corpus/validation.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "common/base/status_macros.h"
#include "common/corpus/draw_order.h"

namespace diloco {
namespace {

constexpr size_t kMostSampledPieces = 256;
constexpr uint64_t kFewestSequences = 8;
// At most one in this many documents is held out.
constexpr uint64_t kDocumentsForOne = 20;
constexpr uint64_t kLongDocument = 4096;  // In tokens.
constexpr uint64_t kTokensToLookAt = 16 << 10;
// With fewer pieces, their beginnings do not represent the text, so the sample
// reads on, up to kTextToSpreadOver in all.
constexpr size_t kPiecesToSpreadOver = 16;
constexpr uint64_t kTextToSpreadOver = 16 << 20;

// Moves up to `wanted` pieces to the front that lie at even distances through
// the source's text, so that each file counts by its size. Returns their
// number.
size_t ChooseBySize(const RecipeSource& source, size_t wanted,
                    std::vector<TextPiece>& pieces) {
  const std::vector<uint32_t> listed = InOrderOfFiles(pieces);
  std::vector<uint64_t> ends;
  ends.reserve(listed.size());
  for (const uint32_t i : listed)
    ends.push_back((ends.empty() ? 0 : ends.back()) +
                   TextBytesOf(source, pieces[i]));
  std::set<uint32_t> chosen;
  std::map<uint32_t, uint32_t> parts_taken;  // The key is the file.
  for (size_t i = 0; i < wanted; ++i) {
    const uint64_t place = ends.back() * (2 * i + 1) / (2 * wanted);
    auto at = std::ranges::lower_bound(ends, place) - ends.begin();
    const TextPiece& piece = pieces[listed[at]];
    if (source.files[piece.file].streams) {
      // A later part costs all the bytes before it, which the hub must send.
      const uint32_t part = source.hub.empty() ? parts_taken[piece.file]++ : 0;
      at -= piece.part - std::min(piece.part, part);
    }
    chosen.insert(listed[at]);
  }
  // Ascending indices keep the parts of a file in their order.
  size_t front = 0;
  for (const uint32_t i : chosen) std::swap(pieces[front++], pieces[i]);
  return front;
}

// Moves the pieces to sample to the front, and returns their number.
size_t ChoosePieces(const RecipeSource& source, const SampleRequest& request,
                    std::vector<TextPiece>& pieces) {
  const auto later = std::stable_partition(
      pieces.begin(), pieces.end(), [&](const TextPiece& piece) {
        return piece.part == 0 || !source.files[piece.file].streams;
      });
  if (request.tokens == 0) return 1;
  const bool local = source.hub.empty();
  // The hub's small files come whole. If there are very many, the sample takes
  // only the three that the first worker needs too.
  if (!local && !request.own_split &&
      source.files.size() > kMostSampledPieces &&
      source.files[pieces[0].file].parts == 1)
    return std::min<size_t>(3, pieces.size());
  const size_t wanted =
      local ? 2 * kPiecesToSpreadOver
            : std::clamp<size_t>(request.tokens / request.seq_len, 3,
                                 kPiecesToSpreadOver);
  const size_t starts = later - pieces.begin();
  if (starts >= wanted) return ChooseBySize(source, wanted, pieces);
  // A later part of a stream costs all the bytes before it.
  const uint64_t reach = (local ? 512 << 20 : 32 << 20) / starts;
  const size_t each = (wanted + starts - 1) / starts;
  return std::stable_partition(
             later, pieces.end(),
             [&](const TextPiece& piece) {
               const RecipeFile& file = source.files[piece.file];
               const uint64_t parts = std::min<uint64_t>(
                   file.parts, reach * file.parts / file.bytes);
               return piece.part < parts &&
                      piece.part % ((parts + each - 1) / each) == 0;
             }) -
         pieces.begin();
}

// Collects documents that could be held out, and then takes a random choice of
// them, with the same number of tokens from each piece.
class Sampler {
 public:
  Sampler(const RecipeSource& source, uint64_t seq_len, uint64_t stride)
      : seq_len_(seq_len),
        stride_(stride),
        excerpt_tokens_(source.excerpt_tokens) {
    for (const RecipeFile& file : source.files) {
      source_bytes_ += TextBytesOf(source, file);
      if (source.hub.empty()) sample_.traits.AddFile(file.name, file.bytes);
    }
  }

  uint64_t offered() const { return offered_; }
  SourceSample& sample() { return sample_; }

  // `scale` converts the bytes of the document's file to those of TextBytesOf.
  void Take(size_t piece, const EncodedDocument& document, double scale) {
    sample_.traits.AddDocument(document);
    sample_.read_tokens += document.ids.size();
    sample_.block_bytes =
        std::max(sample_.block_bytes, document.stored.block_bytes);
    read_bytes_ += scale * document.stored.bytes;
    const size_t tokens = document.ids.size();
    sample_.needs_excerpts |=
        tokens > std::max(kLongDocument, 4 * seq_len_) &&
        1000 * std::max(document.text_bytes, tokens) > source_bytes_;
    for (const auto ids : document.Excerpts(excerpt_tokens_))
      Consider(piece, ids, document.text_bytes * ids.size() / tokens);
  }

  SourceSample Finish(uint64_t tokens) {
    size_t done = 0;
    for (auto& [piece, candidates] : candidates_) {
      const uint64_t share = tokens * ++done / candidates_.size();
      HoldOut(candidates, share == tokens ? share : share - share % seq_len_);
    }
    // Small pieces may have left some of their share.
    for (auto& [piece, candidates] : candidates_) HoldOut(candidates, tokens);
    uint64_t trained = sample_.read_tokens;
    if (sample_.read_all) {
      read_bytes_ = static_cast<double>(source_bytes_);
      trained -= sample_.ids.size();
    }
    sample_.tokens_per_byte =
        std::min(kMostTokensPerByte,
                 static_cast<double>(trained) / std::max(1.0, read_bytes_));
    return std::move(sample_);
  }

 private:
  struct Candidate {
    std::vector<int32_t> ids;
    uint64_t text_bytes = 0;
  };
  using Candidates = std::map<uint64_t, Candidate>;  // Keyed by fingerprint.

  void Consider(size_t piece, absl::Span<const int32_t> ids, uint64_t bytes) {
    const uint64_t fingerprint = FingerprintOfIds(ids);
    const bool is_new = ++copies_[fingerprint] == 1;
    due_ |= documents_++ % stride_ == 1 % stride_;
    const bool dispensable = stride_ == 1 || 5 * bytes <= source_bytes_;
    if (!due_ || !is_new || !dispensable) return;
    due_ = false;
    offered_ += ids.size();
    candidates_[piece][fingerprint] = {{ids.begin(), ids.end()}, bytes};
  }

  void HoldOut(Candidates& candidates, uint64_t until) {
    for (; !candidates.empty() && sample_.ids.size() < until;
         candidates.erase(candidates.begin())) {
      const auto& [fingerprint, whole] = *candidates.begin();
      // Holding out a document removes all its copies from the training text.
      if (stride_ > 1 && copies_[fingerprint] > 1) continue;
      const std::vector<int32_t> ids =
          Excerpt(whole.ids, until - sample_.ids.size(), fingerprint);
      sample_.ids.insert(sample_.ids.end(), ids.begin(), ids.end());
      sample_.fingerprints.push_back(fingerprint);
      sample_.text_bytes += static_cast<double>(whole.text_bytes * ids.size()) /
                            static_cast<double>(whole.ids.size());
    }
  }

  // The beginning of a long document is not typical of it, so that only
  // completes the open sequence. The rest begins at a random place and wraps
  // around.
  std::vector<int32_t> Excerpt(std::vector<int32_t> ids, uint64_t most,
                               uint64_t random) const {
    if (ids.size() <= most) return ids;
    const auto rest = absl::MakeSpan(ids).subspan(
        std::min(most, (seq_len_ - sample_.ids.size() % seq_len_) % seq_len_));
    std::rotate(rest.begin(), rest.begin() + random % rest.size(), rest.end());
    ids.resize(most);
    return ids;
  }

  const uint64_t seq_len_;
  const uint64_t stride_;
  const uint32_t excerpt_tokens_;
  uint64_t source_bytes_ = 0;
  uint64_t documents_ = 0;
  double read_bytes_ = 0;
  uint64_t offered_ = 0;  // The tokens of all candidates.
  bool due_ = false;
  std::map<uint64_t, uint64_t> copies_;
  std::map<size_t, Candidates> candidates_;  // Keyed by piece.
  SourceSample sample_;
};

// Adds the fingerprints of further documents, as many as a recipe can hold.
absl::Status ListOtherDocuments(const std::vector<TextPiece>& pieces,
                                SourceReader& reader, DocumentEncoder& encoder,
                                std::vector<uint64_t>& fingerprints) {
  constexpr size_t kMaxDocuments = 100'000;
  std::set<uint64_t> all(fingerprints.begin(), fingerprints.end());
  size_t documents = 0;
  uint64_t bytes = 0;
  const auto has_room = [&] {
    return documents < kMaxDocuments && bytes < kTextToSpreadOver;
  };
  const auto add =
      [&](const EncodedDocument& document) -> absl::StatusOr<bool> {
    ++documents;
    all.insert(FingerprintOfIds(document.ids));
    if (document.form == DocumentForm::kContinuous) {
      const std::vector<uint64_t> more = FingerprintsOfPassage(document.ids);
      all.insert(more.begin(), more.end());
    }
    bytes += std::max(document.text_bytes, document.ids.size());
    return has_room();
  };
  for (size_t i = 0; i < pieces.size() && has_room(); ++i)
    RETURN_IF_ERROR(reader.Encode(pieces[i], encoder, add));
  fingerprints.assign(all.begin(), all.end());
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<SourceSample> SampleSource(const RecipeSource& source,
                                          std::vector<TextPiece> pieces,
                                          SourceReader& reader,
                                          DocumentEncoder& encoder,
                                          const SampleRequest& request) {
  const size_t planned = ChoosePieces(source, request, pieces);
  const size_t all = pieces.size();
  if (planned == 0 || all == 0) return SourceSample();
  Sampler sampler(source, request.seq_len,
                  request.own_split
                      ? 1
                      : std::max<uint64_t>(
                            2, (kDocumentsForOne * planned + all - 1) / all));
  SourceSample& sample = sampler.sample();
  const uint64_t least =
      std::min(request.tokens, kFewestSequences * request.seq_len);
  const uint64_t spread = request.tokens > 0 && all < kPiecesToSpreadOver
                              ? kTextToSpreadOver / planned
                              : 0;
  for (size_t i = 0; i < all; ++i) {
    const bool enough = sampler.offered() >= least && sample.read_tokens > 0;
    if (i == kMostSampledPieces || (i >= planned && enough)) {
      sample.read_all = false;
      break;
    }
    const uint64_t offered =
        std::max(sampler.offered() + request.tokens / planned,
                 request.tokens * std::min(i + 1, planned) / planned);
    const uint64_t looked_at = sample.read_tokens + kTokensToLookAt;
    const bool parquet =
        source.files[pieces[i].file].storage() == FileStorage::kParquet;
    uint64_t bytes = 0;
    RETURN_IF_ERROR(reader.Encode(
        pieces[i], encoder,
        [&](const EncodedDocument& document) -> absl::StatusOr<bool> {
          sampler.Take(i, document, parquet ? kTextInParquet : 1);
          bytes += std::max(document.text_bytes, document.ids.size());
          const bool more = sampler.offered() < offered ||
                            sample.read_tokens < looked_at || bytes < spread;
          sample.read_all &= more;
          return more;
        }));
  }
  SourceSample finished = sampler.Finish(request.tokens);
  if (request.lists_all) {
    RETURN_IF_ERROR(
        ListOtherDocuments(pieces, reader, encoder, finished.fingerprints));
  }
  return finished;
}

}  // namespace diloco
