// Defines how a part file is split for an object store. Each object is a slice,
// which is itself a part file and holds consecutive frames. All files of a
// fragment are split at the same elements, so an outer step can process one
// slice index at a time. Stored runs depend on these boundaries.
#ifndef COMMON_BUCKET_SLICES_H_
#define COMMON_BUCKET_SLICES_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/bucket/url_client.h"
#include "common/io/digest.h"
#include "common/tensor/part_file.h"

namespace diloco {

// Returns the number of elements in every slice but the last. The number is at
// most 2^23, and is smaller for a small fragment, which is split into up to 16
// slices.
int64_t SliceElements(int64_t fragment_elements);
size_t SliceCount(int64_t fragment_elements);

// Returns the header of slice `index`. `whole` is the header of the file of the
// whole fragment.
PartHeader SliceHeader(const PartHeader& whole, size_t index);
uint64_t SliceBytes(const PartHeader& whole, size_t index);

// Locates one slice. The digest of the whole file is DigestOfBlocks over the
// digests of its slices.
struct SliceLink {
  std::string url;
  uint64_t bytes = 0;
  Digest digest;
};

// Downloads a slice. Returns DATA_LOSS if it does not match the link's digest.
// `flow` may be null.
absl::StatusOr<std::string> FetchSlice(UrlClient& client, const SliceLink& link,
                                       const Flow& flow);
absl::StatusOr<PartReader> OpenSlice(UrlClient& client, const SliceLink& link,
                                     const Flow& flow);
// Downloads a slice and decodes it into `out`. Returns DATA_LOSS unless it has
// exactly as many values as `out`.
absl::Status ReadSlice(UrlClient& client, const SliceLink& link,
                       absl::Span<float> out, const Flow& flow);

// Returns the bytes of a part file that holds `values` in fp32.
absl::StatusOr<std::string> EncodeSlice(uint32_t fragment, int64_t first,
                                        absl::Span<const float> values);

}  // namespace diloco

#endif  // COMMON_BUCKET_SLICES_H_
