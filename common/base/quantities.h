// Counts, sizes and durations, rounded for people to read.
#ifndef COMMON_BASE_QUANTITIES_H_
#define COMMON_BASE_QUANTITIES_H_

#include <cstdint>
#include <string>

namespace diloco {

std::string FormatCount(uint64_t count);    // 812, 12.3k, 1.80M, 2.10B
std::string FormatBytes(double bytes);      // 812 B, 1.20 MB (powers of ten)
std::string FormatSeconds(double seconds);  // 0.4 s, 12 s, 3m12s, 2h05m

}  // namespace diloco

#endif  // COMMON_BASE_QUANTITIES_H_
