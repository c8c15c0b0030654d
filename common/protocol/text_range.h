// A worker asks its coordinator for these bytes of the run's text.
#ifndef COMMON_PROTOCOL_TEXT_RANGE_H_
#define COMMON_PROTOCOL_TEXT_RANGE_H_

#include <cstdint>
#include <string>

namespace diloco {

struct TextRange {
  // The recipe, a tokenizer's file or a validation shard's digest, or empty.
  std::string name = "";
  // Without a name, the range lies in a page (common/corpus/text_pages.h).
  uint32_t piece = 0;
  uint32_t page = 0;
  uint64_t offset = 0;
  uint64_t bytes = UINT64_MAX;  // The file or the page may end sooner.
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_TEXT_RANGE_H_
