#include "coordinator/offline/whole_rounds.h"

#include <algorithm>
#include <cmath>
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

void JoinMembers(RoundClosed& whole, const RoundClosed& part) {
  whole.duration = std::max(whole.duration, part.duration);
  Append(whole.missing, part.missing);
  std::ranges::sort(whole.missing);
  whole.missing.erase(std::unique(whole.missing.begin(), whole.missing.end()),
                      whole.missing.end());
  for (RoundMember& member : whole.members) {
    const auto same =
        std::ranges::find(part.members, member.worker, &RoundMember::worker);
    if (same == part.members.end()) continue;
    member.norm.whole = std::hypot(member.norm.whole, same->norm.whole);
    member.norm.per_lr = std::hypot(member.norm.per_lr, same->norm.per_lr);
  }
}

RoundRecord Join(std::vector<RoundRecord> parts) {
  // A round is under way while any part is. Otherwise the newest version that
  // is still in the model describes it.
  const auto base =
      std::ranges::max_element(parts, {}, [](const RoundRecord& of) {
        const bool ended =
            of.published || (of.closed && of.closed->members.empty());
        return std::tuple(!of.undone, !ended, !of.closed, of.theta_version,
                          of.opened.fragment);
      });
  RoundRecord whole = std::move(*base);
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
    for (auto& [worker, update] : whole.updates) {
      if (const auto same = part.updates.find(worker);
          same != part.updates.end())
        update.norm = std::hypot(update.norm, same->second.norm);
    }
    if (whole.closed && part.closed) JoinMembers(*whole.closed, *part.closed);
  }
  whole.opened.fragment = 0;
  return whole;
}

}  // namespace

absl::Status ForEachWholeRound(
    const RunArchive& archive,
    const std::function<void(const RoundRecord&)>& visit) {
  if (!archive.created().whole_rounds) return archive.ForEachRound(visit);
  RoundGrouper<RoundRecord> rounds(archive.created().fragments.size(),
                                   [&visit](std::vector<RoundRecord> parts) {
                                     visit(Join(std::move(parts)));
                                   });
  RETURN_IF_ERROR(archive.ForEachRound([&rounds](const RoundRecord& part) {
    rounds.Add(part.opened.round, part);
  }));
  rounds.Flush();
  return absl::OkStatus();
}

}  // namespace diloco
