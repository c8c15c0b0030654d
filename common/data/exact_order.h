// Interleaves several sources with any shares, however small. The first source
// takes evenly spaced positions, the second does so among those that are left,
// and so on. Each count therefore stays within a few sequences of its share.
#ifndef COMMON_DATA_EXACT_ORDER_H_
#define COMMON_DATA_EXACT_ORDER_H_

#include <cstdint>
#include <vector>

#include "common/data/mixed_order.h"

namespace diloco {

// This class is immutable. The order is part of a run's identity.
class ExactOrder {
 public:
  // The weights must be above 0, and need not add up to anything.
  ExactOrder(const std::vector<double>& weights, uint64_t seed);

  MixedOrder::Place At(uint64_t position) const;
  // Returns how many of the first `positions` each source has.
  std::vector<uint64_t> Counts(uint64_t positions) const;

 private:
  // `share` and `phase` are fractions of 2^63. A source takes `share` of the
  // positions that reach it. Workers differ in `phase`, so they do not all
  // round alike.
  struct Stride {
    uint64_t share = 0, phase = 0;
    uint64_t Count(uint64_t positions) const;
  };
  std::vector<Stride> strides_;
};

}  // namespace diloco

#endif  // COMMON_DATA_EXACT_ORDER_H_
