// An offer describes all parts of a pipelined update before they have arrived.
// With it the coordinator validates the update as a whole, and can aggregate
// the first part while the others are still being uploaded.
#ifndef COMMON_PROTOCOL_OFFER_H_
#define COMMON_PROTOCOL_OFFER_H_

#include <cstdint>
#include <vector>

#include "common/io/digest.h"

namespace diloco {

struct OfferedPart {
  Digest digest;    // The digest of the encoded file.
  double norm = 0;  // The norm of the decoded values.

  friend bool operator==(const OfferedPart&, const OfferedPart&) = default;
};

struct Offer {
  uint64_t round = 0;
  std::vector<OfferedPart> parts = {};  // One for each fragment.

  friend bool operator==(const Offer&, const Offer&) = default;
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_OFFER_H_
