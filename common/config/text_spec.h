// Names a text and says how to read it: an entry of `data.text` in a run file,
// or `text` in a worker's file.
#ifndef COMMON_CONFIG_TEXT_SPEC_H_
#define COMMON_CONFIG_TEXT_SPEC_H_

#include <string>
#include <vector>

#include "common/config/values.h"

namespace diloco {

// A value of `documents`, and of `data.plain_text`.
inline constexpr char kContinuousText[] = "continuous";

struct TextSpec {
  std::string name = "text";
  std::string path;  // The path as the user wrote it.
  std::string field;
  std::string subset;
  std::string split;
  std::string encoding;
  std::string documents = "auto";
  std::string separator;
  std::string bos = "auto";
  bool special_tokens = false;
  bool skip_bad = false;

  friend bool operator==(const TextSpec&, const TextSpec&) = default;
};

struct NamedText {
  TextSpec spec;
  std::string path;                  // The hub URL, or the resolved local path.
  bool sets_special_tokens = false;  // The key is written, with either value.
};

// Reads a path, a map with `path` and options, or a list of such maps.
Value TextSpecs(std::vector<NamedText>* target, const std::string& base);

// Rewords a message of the text pipeline, which names the flags of `tokenize`.
std::string WithTextKeys(absl::string_view message);

}  // namespace diloco

#endif  // COMMON_CONFIG_TEXT_SPEC_H_
