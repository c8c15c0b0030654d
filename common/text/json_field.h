// Takes one string out of a line of JSON, without building a tree of the rest.
#ifndef COMMON_TEXT_JSON_FIELD_H_
#define COMMON_TEXT_JSON_FIELD_H_

#include <optional>
#include <string>
#include <string_view>

namespace diloco {

// Returns the string `field` of the object in `line`, which must be UTF-8. Dots
// in `field` may lead into nested objects. The whole line is validated. For any
// line that is malformed or unusual, such as one with NaN or with `field`
// twice, it returns nothing, and the caller lets the JSON library judge.
std::optional<std::string> ScanJsonField(std::string_view line,
                                         std::string_view field);

}  // namespace diloco

#endif  // COMMON_TEXT_JSON_FIELD_H_
