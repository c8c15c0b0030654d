#include "tests/sim/round_parts.h"

#include <vector>

#include "absl/strings/str_cat.h"

namespace diloco::sim {

std::string RoundParts::Add(const Fact& fact, const State& state) {
  if (state.parts == 1) return "";
  const uint64_t version = ThetaVersion(state);
  if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    std::set<std::string> members;
    for (const auto& member : closed->members) members.insert(member.worker);
    if (closed->fragment == 0) {
      members_ = members;
      unpublished_ = state.parts;
    }
    for (const auto& member : closed->incomplete) members.insert(member.worker);
    if (members != members_) {
      return absl::StrCat("part ", closed->fragment, " of round ",
                          closed->round, " has other members than the first");
    }
  } else if (std::holds_alternative<VersionPublished>(fact)) {
    if (--unpublished_ == 0) whole_.insert(version);
  } else if (const auto* lineage = std::get_if<LineageStarted>(&fact)) {
    whole_.erase(whole_.upper_bound(version), whole_.end());
    if (lineage->reason.starts_with("rolled back") ||
        lineage->reason.find("lacks the last whole model") != std::string::npos)
      whole_.insert(version);
  }
  std::vector<uint64_t> shown = {state.newest.version};
  if (state.eval.has_value()) shown.push_back(state.eval->version);
  if (state.finished) shown.push_back(version);
  for (const KeptModel& kept : state.kept.Promised()) {
    if (kept.ReasonNames() != std::vector<std::string>{"pinned"})
      shown.push_back(kept.model.version);
  }
  for (const uint64_t model : shown) {
    if (!whole_.contains(model))
      return absl::StrCat("version ", model, " is used, and mixes two rounds");
  }
  return "";
}

}  // namespace diloco::sim
