// Parses JSON that must keep the order of its keys, such as a tokenizer's
// configuration, which an export writes back.
#ifndef COMMON_MODEL_ORDERED_JSON_H_
#define COMMON_MODEL_ORDERED_JSON_H_

#include <nlohmann/json.hpp>
#include <string>

namespace diloco {

// Returns what ordered_json::parse returns without exceptions, but in linear
// time: that function searches all earlier keys of an object for each new one.
nlohmann::ordered_json ParseOrderedJson(const std::string& text);

}  // namespace diloco

#endif  // COMMON_MODEL_ORDERED_JSON_H_
