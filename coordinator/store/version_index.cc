#include "coordinator/store/version_index.h"

#include <algorithm>
#include <numeric>
#include <variant>

#include "coordinator/core/kept_models.h"

namespace diloco {
namespace {

uint64_t NewestModelVersion(const VersionIndex& index) {
  uint64_t sum = 0;
  for (uint32_t f = 0; f < index.fragments(); ++f) {
    const auto end = index.versions.upper_bound({f, UINT64_MAX});
    if (end != index.versions.lower_bound({f, 0}))
      sum += std::prev(end)->first.second;
  }
  return sum;
}

}  // namespace

std::vector<ModelVersion> VersionIndex::Models() const {
  std::multimap<uint64_t, Key> published;
  for (const auto& [key, entry] : versions)
    published.emplace(entry.model_version, key);
  std::vector<ModelVersion> models;
  std::vector<uint64_t> newest(fragments()), made_by(fragments());
  std::set<uint32_t> seen;
  for (const auto& [version, key] : published) {
    newest[key.first] = key.second;
    made_by[key.first] = versions.at(key).round.value_or(0);
    seen.insert(key.first);
    // A fragment without its entry leaves the sum short.
    if (seen.size() == newest.size() &&
        std::reduce(newest.begin(), newest.end()) == version)
      models.push_back(
          {version, newest, CompletedRound(made_by, made_by[key.first])});
  }
  return models;
}

void VersionIndex::Drop(uint32_t fragment, const DroppedFiles& dropped) {
  const auto clear = [&](const std::vector<DroppedFiles::Versions>& ranges,
                         FileRef VersionEntry::*file) {
    for (const DroppedFiles::Versions& range : ranges) {
      for (auto it = versions.lower_bound({fragment, range.first});
           it != versions.end() && it->first <= Key(fragment, range.last); ++it)
        it->second.*file = {};
    }
  };
  clear(dropped.snapshots, &VersionEntry::theta_image);
  clear(dropped.snapshots, &VersionEntry::momentum_image);
  clear(dropped.changes, &VersionEntry::blob);
}

void VersionIndex::Learn(const Fact& fact) {
  if (const auto* created = std::get_if<RunCreated>(&fact)) {
    for (uint32_t f = 0; f < created->fragments.size(); ++f) {
      const RunCreated::Fragment& first = created->fragments[f];
      versions[{f, 0}] = {
          first.digest, {}, first.theta_image, first.momentum_image, {}};
    }
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    RoundEntry& round = rounds[{update->fragment, update->round}];
    round.max_abs[update->worker] = update->max_abs;
    round.upload_bytes += update->value.bytes;
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    const Key key = {closed->fragment, closed->round};
    rounds[key].closed = *closed;
    if (closed->IsVoid()) rounds.erase(key);
  } else if (const auto* made = std::get_if<VersionPublished>(&fact)) {
    VersionEntry& entry = versions[{made->fragment, made->version}];
    entry = {made->digest,         made->blob,  made->theta_image,
             made->momentum_image, made->round, made->model_version};
    if (made->model_version == 0)
      entry.model_version = NewestModelVersion(*this);
    if (made->dropped.has_value()) {
      Drop(made->fragment, *made->dropped);
      exact.insert(made->fragment);
    } else {
      exact.erase(made->fragment);
    }
  } else if (const auto* written = std::get_if<SnapshotWritten>(&fact)) {
    VersionEntry& entry = versions[{written->fragment, written->version}];
    entry.theta_image = written->theta_image;
    entry.momentum_image = written->momentum_image;
  } else if (const auto* lineage = std::get_if<LineageStarted>(&fact)) {
    const uint64_t sum = lineage->version();
    for (uint32_t f = 0; f < lineage->fragments.size(); ++f) {
      const LineageStarted::Fragment& begin = lineage->fragments[f];
      // Later versions belong to the lineage before.
      versions.erase(versions.upper_bound({f, begin.version}),
                     versions.upper_bound({f, UINT64_MAX}));
      VersionEntry& entry = versions[{f, begin.version}];
      // A summary may have left the entry out, and a salvaged model may combine
      // versions that never met.
      if (begin.version > 0 &&
          (entry.model_version == 0 || entry.model_version > sum))
        entry.model_version = sum;
      entry.digest = begin.digest;
      entry.theta_image = begin.theta_image;
      entry.momentum_image = begin.momentum_image;
    }
  }
}

}  // namespace diloco
