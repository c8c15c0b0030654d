#include "common/text/unfinished.h"

#include <nlohmann/json.hpp>

#include "absl/strings/str_cat.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

using Json = nlohmann::ordered_json;

// Another order of documents or another form of the file is another number.
constexpr uint64_t kUnfinishedFormat = 1;

// Each number with its key, for both ways.
template <typename State, typename Visit>
void VisitCounts(State& state, Visit&& visit) {
  visit("input", state.input);
  visit("bytes", state.place.bytes);
  visit("lines", state.place.lines);
  visit("training", state.training);
  visit("documents", state.progress.documents);
  visit("text_bytes", state.progress.text_bytes);
  visit("tokens", state.progress.tokens);
  visit("skipped", state.progress.skipped);
}

}  // namespace

std::string UnfinishedToJson(const Unfinished& unfinished) {
  Json json;
  json["format"] = kUnfinishedFormat;
  json["job"] = unfinished.job;
  VisitCounts(unfinished,
              [&](const char* key, uint64_t count) { json[key] = count; });
  json["replaced"] = unfinished.replaced;
  json["dataset"] = Json::parse(ManifestToJson(unfinished.dataset));
  return json.dump(2) + "\n";
}

absl::StatusOr<Unfinished> ParseUnfinished(const std::string& name,
                                           const std::string& text) {
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), name));
  const auto json = Json::parse(text, nullptr,
                                /*allow_exceptions=*/false);
  Unfinished out;
  uint64_t format = 0;
  bool good = json.is_object() && json.contains("job") &&
              json["job"].is_string() && json.contains("dataset");
  const auto read = [&](const char* key, uint64_t& count) {
    good = good && json.contains(key) && json[key].is_number_unsigned();
    if (good) count = json[key].get<uint64_t>();
  };
  read("format", format);
  VisitCounts(out, read);
  // Earlier releases counted the documents in which they replaced bytes.
  if (good && json.contains("repaired") && json["repaired"] != 0) good = false;
  if (!good || format != kUnfinishedFormat) {
    return absl::InvalidArgumentError(
        absl::StrCat(name, ": damaged, or written by another version"));
  }
  out.job = json["job"];
  for (const auto& name : json.value("replaced", Json::array())) {
    if (name.is_string()) out.replaced.push_back(name);
  }
  ASSIGN_OR_RETURN(out.dataset, ParseManifest(name, json["dataset"].dump()));
  return out;
}

}  // namespace diloco
