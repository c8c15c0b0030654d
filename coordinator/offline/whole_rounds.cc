#include "coordinator/offline/whole_rounds.h"

#include <algorithm>
#include <cmath>
#include <map>
#include <set>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "common/base/status_macros.h"
#include "coordinator/core/round_grouper.h"

namespace diloco {
namespace {

template <typename T>
void Append(std::vector<T>& to, const std::vector<T>& more) {
  to.insert(to.end(), more.begin(), more.end());
}

// A member is credited with its mean tokens over all of the round's parts.
void JoinMembers(const std::vector<RoundRecord>& parts, uint32_t count,
                 RoundClosed& whole) {
  std::map<std::string, RoundMember> members;
  std::set<std::string> missing;
  for (const RoundRecord& part : parts) {
    if (!part.closed.has_value()) continue;
    whole.duration = std::max(whole.duration, part.closed->duration);
    missing.insert(part.closed->missing.begin(), part.closed->missing.end());
    for (const RoundMember& member : part.closed->members) {
      RoundMember& sum = members[member.worker];
      sum = {member.worker,
             sum.weight + member.weight,
             member.digest,
             sum.tokens + member.tokens,
             {std::hypot(sum.norm.whole, member.norm.whole),
              std::hypot(sum.norm.per_lr, member.norm.per_lr)}};
    }
  }
  whole.members.clear();
  for (auto& [name, member] : members) {
    member.tokens /= count;
    member.weight = (member.weight + count - 1) / count;
    whole.members.push_back(std::move(member));
    missing.erase(name);
  }
  whole.missing.assign(missing.begin(), missing.end());
}

RoundRecord Join(std::vector<RoundRecord> parts, uint32_t count) {
  // A round is under way while any part is. Otherwise the newest version that
  // is still in the model describes it.
  const auto base =
      std::ranges::max_element(parts, {}, [](const RoundRecord& of) {
        const bool ended = of.published || (of.closed && of.closed->IsVoid());
        return std::tuple(!of.undone, !ended, !of.closed, of.theta_version,
                          of.opened.fragment);
      });
  RoundRecord whole = *base;
  if (whole.closed) JoinMembers(parts, count, *whole.closed);
  parts.erase(base);
  for (const RoundRecord& part : parts) {
    whole.opened.round = std::max(whole.opened.round, part.opened.round);
    whole.restarted |= part.restarted;
    Append(whole.settings, part.settings);
    for (const UpdateRefused& refused : part.refused) {
      if (std::ranges::count(whole.refused, refused.worker,
                             &UpdateRefused::worker) == 0)
        whole.refused.push_back(refused);
    }
    for (const auto& [worker, update] : part.updates) {
      const auto [sum, first] = whole.updates.emplace(worker, update);
      if (!first) sum->second.norm = std::hypot(sum->second.norm, update.norm);
    }
  }
  whole.opened.fragment = 0;
  return whole;
}

}  // namespace

absl::Status ForEachWholeRound(
    const RunArchive& archive,
    const std::function<void(const RoundRecord&)>& visit) {
  const uint32_t count = archive.state().parts;
  if (count == 1) return archive.ForEachRound(visit);
  RoundGrouper<RoundRecord> rounds(count, [&](std::vector<RoundRecord> parts) {
    visit(Join(std::move(parts), count));
  });
  RETURN_IF_ERROR(archive.ForEachRound([&rounds](const RoundRecord& part) {
    rounds.Add(part.opened.round, part);
  }));
  rounds.Flush();
  return absl::OkStatus();
}

}  // namespace diloco
