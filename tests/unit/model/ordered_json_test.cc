#include "common/model/ordered_json.h"

#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("ordered JSON is parsed as the library parses it") {
  for (const char* text :
       {R"({"z": 1, "a": [-2, 0.5, [], {"y": null, "b": [true]}], "m": "x"})",
        R"({"b": {"c": 1}, "a": 2, "b": {"d": 3}})", "[[1], 2]", "7", "{}"}) {
    CHECK(ParseOrderedJson(text).dump() ==
          nlohmann::ordered_json::parse(text).dump());
  }
  for (const char* text : {"", "{", R"({"a": 1} 2)", "[1e999]"})
    CHECK(ParseOrderedJson(text).is_discarded());
}

}  // namespace
}  // namespace diloco
