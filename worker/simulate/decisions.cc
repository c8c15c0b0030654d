#include "worker/simulate/decisions.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"

namespace diloco::sim {

absl::StatusOr<std::shared_ptr<Decisions>> Decisions::Read(
    FileSystem* fs, const std::string& dir) {
  ASSIGN_OR_RETURN(std::unique_ptr<RunArchive> archive,
                   RunArchive::ReadAllRounds(fs, dir));
  if (!archive->state().past_lineages.empty()) {
    return absl::FailedPreconditionError(
        absl::StrCat(dir,
                     ": the run was rolled back, restored or forked: its "
                     "workers restarted midway, which cannot be replayed"));
  }
  return std::shared_ptr<Decisions>(new Decisions(std::move(archive)));
}

Decisions::Decisions(std::unique_ptr<RunArchive> archive)
    : archive_(std::move(archive)),
      versions_(archive_->created().fragments.size()) {
  for (const RunArchive::Start& start : archive_->starts()) {
    starts_[start.worker].push_back(start);
    tracks_[start.worker].resize(versions_.size());
  }
  for (const RoundRecord& record : archive_->rounds()) AddRound(record);
}

void Decisions::AddRound(const RoundRecord& record) {
  // One that is still open is decided by the simulation, and so is what
  // follows.
  if (!record.closed.has_value()) return;
  Round& round = rounds_[{record.opened.fragment, record.opened.round}];
  round.opened = record.opened;
  round.opened.parts = 0;  // Each part closes with its recorded members.
  round.incomplete = record.closed->incomplete;
  for (const RoundExtended& extended : record.extended) {
    std::vector<Lease>& leases = round.opened.leases;
    leases.insert(leases.end(), extended.added.begin(), extended.added.end());
  }
  std::sort(round.opened.leases.begin(), round.opened.leases.end(),
            [](const Lease& a, const Lease& b) { return a.worker < b.worker; });
  round.added = record.late;
  round.share = record.closed->step.share;
  for (const RoundMember& member : record.closed->members) {
    round.members[member.worker] = member.tokens;
  }
  for (const auto& [name, update] : record.updates) {
    round.delivered.insert(name);
    const UpdateValue& value = update.value;
    Track& track = tracks_[name][record.opened.fragment];
    track.stretches.insert(track.stretches.end(), value.stretches.begin(),
                           value.stretches.end());
    track.deliveries.push_back({record.opened.round, value.base_version,
                                value.steps, value.data_end,
                                value.steps_ahead});
  }
}

const RoundScript::Round* Decisions::Find(uint32_t fragment,
                                          uint64_t round) const {
  const auto found = rounds_.find({fragment, round});
  return found == rounds_.end() ? nullptr : &found->second;
}

const Stretch* Decisions::NextVersion(const Track& track) {
  const auto next = std::find_if(track.stretches.begin(), track.stretches.end(),
                                 [&track](const Stretch& stretch) {
                                   return !track.held.has_value() ||
                                          stretch.version > *track.held;
                                 });
  return next == track.stretches.end() ? nullptr : &*next;
}

uint64_t Decisions::UpTo(const std::string& worker, uint32_t fragment) const {
  const auto tracks = tracks_.find(worker);
  const Stretch* const next =
      tracks == tracks_.end() ? nullptr : NextVersion(tracks->second[fragment]);
  // At a start, and behind the last update, it is the newest.
  return next == nullptr || !tracks->second[fragment].held.has_value()
             ? UINT64_MAX
             : next->version;
}

std::vector<std::string> Decisions::Workers() const {
  std::vector<std::string> names;
  for (const auto& [name, starts] : starts_) names.push_back(name);
  return names;
}

void Decisions::Take(const Fact& fact) {
  ++progress_;
  if (std::holds_alternative<RoundOpened>(fact)) {
    ++opened_;
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    uint64_t& end = delivered_[update->worker];
    end = std::max(end, update->value.data_end);
    const auto tracks = tracks_.find(update->worker);
    if (tracks != tracks_.end()) {
      tracks->second[update->fragment].delivered = update->round;
    }
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    versions_[published->fragment] = published->version;
    const std::optional<Digest> recorded =
        archive_->DigestOf(published->fragment, published->version);
    if (!recorded.has_value()) return;
    ++outcome_.compared;
    if (*recorded == published->digest) {
      ++outcome_.same;
    } else if (outcome_.first_difference.empty()) {
      outcome_.first_difference = absl::StrCat(
          "version ", published->version,
          versions_.size() > 1
              ? absl::StrCat(" of fragment ", published->fragment)
              : "",
          " is ", published->digest.Short(), ", recorded ", recorded->Short());
    }
  }
}

std::vector<SettingsChanged> Decisions::TakeChanges() {
  // What was changed before a round opened is changed once the one before it is
  // open: a round keeps the settings that it opened under.
  std::vector<SettingsChanged> changes;
  const std::vector<RoundRecord>& rounds = archive_->rounds();
  while (changed_ < rounds.size() && changed_ <= opened_) {
    const std::vector<SettingsChanged>& settings = rounds[changed_++].settings;
    changes.insert(changes.end(), settings.begin(), settings.end());
  }
  return changes;
}

bool Decisions::StartIsDue(const std::string& worker) const {
  const auto starts = starts_.find(worker);
  const auto processes = processes_.find(worker);
  const size_t next = processes == processes_.end() ? 0 : processes->second;
  // One that the record does not know is there from the beginning.
  if (starts == starts_.end()) return next == 0;
  if (next >= starts->second.size()) return false;
  const RunArchive::Start& start = starts->second[next];
  const auto delivered = delivered_.find(worker);
  return (delivered == delivered_.end() ? 0 : delivered->second) >=
             start.data_end &&
         std::equal(versions_.begin(), versions_.end(), start.versions.begin(),
                    std::greater_equal<>());
}

Decisions::Place Decisions::PlaceAt(const Track& track,
                                    const HeldFragment& held,
                                    uint64_t position) {
  Place place;
  for (const Delivery& delivery : track.deliveries) {
    if (delivery.round <= track.delivered) continue;
    if (delivery.end > position) break;
    place.take = held.state != SyncState::kDue ||
                 held.ahead.steps >= delivery.steps_ahead;
    place.take_after = delivery.steps_ahead;
    place.trained_on = {position, delivery.version, delivery.round};
    place.window_steps = delivery.steps;
    return place;
  }
  if (track.deliveries.empty() || position >= track.deliveries.back().end) {
    place.over = true;
    return place;
  }
  for (const Stretch& stretch : track.stretches) {
    if (stretch.begin <= position) place.trained_on = stretch;
  }
  for (const Delivery& delivery : track.deliveries) {
    if (delivery.round == place.trained_on.round) {
      place.window_steps = delivery.steps;
    }
  }
  return place;
}

void Decisions::Show(const std::string& worker, uint32_t fragment,
                     uint64_t position, const Place& place, const Track& track,
                     const HeldFragment& held, RunView* view) const {
  // It goes over to a newer version where it did, and to the same one.
  const Stretch* const next = NextVersion(track);
  const bool goes_over = !place.over && held.version.has_value() &&
                         next != nullptr && next->begin <= position &&
                         next->version <= place.trained_on.version;
  std::erase_if(view->fragments, [&](FragmentView& seen) {
    if (seen.fragment != fragment || place.over || !held.version.has_value() ||
        seen.version <= *held.version) {
      return false;
    }
    if (!goes_over || seen.version < next->version) return true;
    seen.version = next->version;
    return false;
  });
  bool leased = false;
  std::erase_if(view->leases, [&](LeaseView& lease) {
    if (lease.fragment != fragment || Find(fragment, lease.round) == nullptr) {
      return false;
    }
    // First the version: with a seat it might stay on its older one.
    if (place.over || goes_over || lease.round != place.trained_on.round) {
      return true;
    }
    leased = true;
    return false;
  });
  const Round* const round = Find(fragment, place.trained_on.round);
  if (place.over || goes_over || round == nullptr) return;
  if (!leased && !place.take) {
    // The simulation may have closed it already.
    std::vector<Lease> leases = round->opened.leases;
    for (const LeaseAdded& added : round->added) leases.push_back(added.lease);
    for (const Lease& lease : leases) {
      if (lease.worker != worker) continue;
      LeaseView& shown = view->leases.emplace_back();
      shown.fragment = fragment;
      shown.round = round->opened.round;
      shown.base_version = round->opened.base_version;
      shown.steps = lease.steps;
      shown.overlap = lease.overlap;
      shown.progress = lease.progress;
      shown.progress_step = lease.progress_step;
    }
  }
  for (LeaseView& lease : view->leases) {
    if (lease.fragment != fragment) continue;
    // Its window ends where it ended, whoever else is waited for; or with the
    // round, which closed without this worker.
    lease.window_steps = place.window_steps;
    if (place.window_steps == 0) lease.steps += held.window.steps_done;
    lease.due_step = 0;
    lease.take_after = place.take_after;
    lease.eager = false;
  }
}

std::string Decisions::Standing() const {
  std::string text;
  for (const auto& [name, standing] : standing_) {
    absl::StrAppend(&text, text.empty() ? "" : "; ", name, " ", standing);
  }
  return text;
}

AgentOptions::Direction Decisions::Direct(const std::string& worker,
                                          uint64_t position,
                                          const LocalState& local,
                                          RunView* view) {
  uint64_t& reached = positions_[worker];
  if (position > reached) {
    reached = position;
    ++progress_;
  }
  const auto tracks = tracks_.find(worker);
  const auto starts = starts_.find(worker);
  const size_t process = processes_[worker];
  // What this process did from here on went with its scratch directory.
  const bool ends = starts != starts_.end() &&
                    process < starts->second.size() &&
                    position >= starts->second[process].data_end;
  bool may_step = !ends;
  bool over = true;  // Of all fragments.
  bool ending = false;
  std::string& standing = standing_[worker];
  standing = absl::StrCat("is ", position, " tokens into its data");
  for (uint32_t f = 0; f < local.fragments.size(); ++f) {
    const HeldFragment& held = local.fragments[f];
    if (tracks == tracks_.end()) {
      // The recorded run did without it.
      std::erase_if(view->leases, [&](const LeaseView& lease) {
        return lease.fragment == f && Find(f, lease.round) != nullptr;
      });
      continue;
    }
    Track& track = tracks->second[f];
    track.held = held.version;
    Place place = PlaceAt(track, held, position);
    if (ends && !place.take) place.trained_on = {};
    const bool there = held.version == place.trained_on.version &&
                       held.window.round == place.trained_on.round;
    may_step &= place.over || (!place.take && there);
    over &= place.over;
    // Where the run ends with a window others may still have steps, but none
    // before its result, if it waits for results.
    ending |= place.over && held.window.last && IsTaken(held);
    if (!place.over && (place.take || !there)) {
      absl::StrAppend(&standing, ", with version ", held.version.value_or(0),
                      " of fragment ", f, " in round ", held.window.round,
                      place.take ? " before its update of round "
                                 : " before a step of round ",
                      place.trained_on.round, " on version ",
                      place.trained_on.version);
    }
    Show(worker, f, position, place, track, held, view);
  }
  using Direction = AgentOptions::Direction;
  if (!may_step) return Direction::kNoStep;
  return over || ending ? Direction::kAsItSees : Direction::kStep;
}

}  // namespace diloco::sim
