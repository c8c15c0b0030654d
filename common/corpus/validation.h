// Samples a source, and picks validation documents that are spread over it.
#ifndef COMMON_CORPUS_VALIDATION_H_
#define COMMON_CORPUS_VALIDATION_H_

#include <vector>

#include "common/corpus/source_reader.h"
#include "common/corpus/text_defaults.h"

namespace diloco {

struct SampleRequest {
  uint64_t tokens =
      0;  // For validation. With 0, a few documents are only read.
  uint32_t seq_len = 0;
  bool own_split = false;  // No document is needed for training.
  // The fingerprints cover the whole text, or the first part of a long one.
  bool lists_all = false;
};

struct SourceSample {
  // The validation documents. A long one is cut short in `ids`.
  std::vector<int32_t> ids;
  std::vector<uint64_t> fingerprints;
  double text_bytes = 0;
  // The fields below cover every document that was read.
  uint64_t read_tokens = 0;
  double tokens_per_byte = 0;  // See RecipeSource::tokens_per_byte.
  double block_bytes = 0;      // The largest row group or batch.
  bool read_all = true;
  bool needs_excerpts = false;  // A document is too long to withhold whole.
  TextTraits traits;
};

// `pieces` are those of `source`, in the run's order.
absl::StatusOr<SourceSample> SampleSource(const RecipeSource& source,
                                          std::vector<TextPiece> pieces,
                                          SourceReader& reader,
                                          DocumentEncoder& encoder,
                                          const SampleRequest& request);

}  // namespace diloco

#endif  // COMMON_CORPUS_VALIDATION_H_
