// Decides which column or JSON key a --field means. The plug-in and the JSON
// reader share this rule, so it uses only the standard library.
#ifndef COMMON_TEXT_ARROW_COLUMN_NAME_H_
#define COMMON_TEXT_ARROW_COLUMN_NAME_H_

#include <string>
#include <string_view>
#include <vector>

namespace diloco {

// Returns `name` with its ASCII letters in lower case, and without the spaces,
// double quotes and byte order marks around it.
inline std::string NormalisedName(std::string_view name) {
  for (size_t before = 0; before != name.size();) {
    before = name.size();
    for (const std::string_view padding :
         {" ", "\t", "\r", "\n", "\"", "\xC2\xA0", "\xEF\xBB\xBF"}) {
      if (name.starts_with(padding)) name.remove_prefix(padding.size());
      if (name.ends_with(padding)) name.remove_suffix(padding.size());
    }
  }
  std::string lower(name);
  for (char& c : lower) {
    if (c >= 'A' && c <= 'Z') c = static_cast<char>(c - 'A' + 'a');
  }
  return lower;
}

// Returns the indices of the names that equal `wanted`. If there are none, it
// returns those that do so once both are normalised.
inline std::vector<size_t> MatchingNames(const std::vector<std::string>& names,
                                         const std::string& wanted) {
  const std::string normalised = NormalisedName(wanted);
  std::vector<size_t> exact, similar;
  for (size_t i = 0; i < names.size(); ++i) {
    if (names[i] == wanted) exact.push_back(i);
    if (NormalisedName(names[i]) == normalised) similar.push_back(i);
  }
  return exact.empty() ? similar : exact;
}

}  // namespace diloco

#endif  // COMMON_TEXT_ARROW_COLUMN_NAME_H_
