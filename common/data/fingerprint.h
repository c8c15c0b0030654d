// A fingerprint identifies a text where a whole digest would be too long. The
// journal stores fingerprints, so their definition must not change.
#ifndef COMMON_DATA_FINGERPRINT_H_
#define COMMON_DATA_FINGERPRINT_H_

#include <cstdint>

#include "common/data/permutation.h"

namespace diloco {

// Returns the first eight bytes of `digest` as a little-endian number.
inline uint64_t Fingerprint(const Digest& digest) { return SeedFor(0, digest); }

}  // namespace diloco

#endif  // COMMON_DATA_FINGERPRINT_H_
