// Samples a source, and picks validation documents that are spread over it.
#ifndef COMMON_CORPUS_VALIDATION_H_
#define COMMON_CORPUS_VALIDATION_H_

#include <map>
#include <vector>

#include "common/corpus/source_reader.h"

namespace diloco {

struct SampleRequest {
  uint64_t tokens =
      0;  // For validation. With 0, a few documents are only read.
  uint32_t seq_len = 0;
  size_t pieces = 1;       // More are read only if these hold next to nothing.
  bool own_split = false;  // No document is needed for training.
};

struct SourceSample {
  // These are the validation documents. A long one is cut short in `ids`.
  std::vector<int32_t> ids;
  std::vector<uint64_t> fingerprints;
  double text_bytes = 0;
  // These cover every document that was read.
  uint64_t read_tokens = 0;
  uint64_t read_bytes = 0;
  bool read_all = true;
  bool has_records = false;
  bool begins_with_marker = false;
  bool has_separators_inside = false;
};

// `pieces` are those of `source`, in the run's order.
absl::StatusOr<SourceSample> SampleSource(const RecipeSource& source,
                                          const std::vector<TextPiece>& pieces,
                                          SourceReader& reader,
                                          DocumentEncoder& encoder,
                                          const SampleRequest& request);

}  // namespace diloco

#endif  // COMMON_CORPUS_VALIDATION_H_
