// `dilococtl inspect`: what a state directory holds, without a coordinator.
#include <algorithm>
#include <cstdio>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/bucket/s3_bucket.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/event_text.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/offline/in_store/store_archive.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/remote/retention.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {
namespace {

// What is there of one kind of file. The versions are those of the whole model.
struct Kept {
  std::vector<uint64_t> versions;
  uint64_t bytes = 0;
};

struct Contents {
  Restorable restorable;
  std::vector<ModelVersion> whole;
  Kept images, blobs;
  uint64_t updates = 0;
  uint64_t update_bytes = 0;
};

// Returns the files of versions that the run's store has. `bucket` is null for
// a state directory, which may be the cache of a store.
absl::StatusOr<std::vector<VersionPart>> PartsInStore(const RunArchive& archive,
                                                      Bucket* bucket) {
  std::unique_ptr<Bucket> opened;
  if (bucket == nullptr) {
    ASSIGN_OR_RETURN(const std::optional<StoreLocation> location,
                     StoreOfStateDir(archive.fs(), archive.dir()));
    ASSIGN_OR_RETURN(opened, OpenS3Bucket(location.value_or(StoreLocation())));
    bucket = opened.get();
  }
  ASSIGN_OR_RETURN(const StoreArchive stored,
                   StoreArchive::Read(archive, *bucket));
  return stored.Parts();
}

std::vector<VersionPart> PartsThere(RunArchive& archive, Bucket* bucket) {
  // Only the store can tell, because `prune` does not write to the journal.
  if (bucket != nullptr ||
      archive.fs()->Exists(JoinPath(archive.dir(), kStoreMark))) {
    auto stored = PartsInStore(archive, bucket);
    if (stored.ok()) return *std::move(stored);
    DILOCO_LOG(WARNING)
        << "cannot ask the store, so pruned versions may be listed error=\""
        << stored.status().message() << "\"";
  }
  const VersionStore& versions = archive.versions();
  // A coordinator caches only some manifests, but its journal tells of all.
  const bool by_journal = versions.ReadIndex(
      [](const VersionIndex& index) { return !index.exact.empty(); });
  std::vector<VersionPart> parts;
  for (uint32_t f = 0; f < archive.state().fragments.size(); ++f) {
    for (const VersionPart& part : RetainedParts(versions, f)) {
      if (by_journal ||
          archive.fs()->Exists(JoinPath(archive.dir(), part.LocalName())))
        parts.push_back(part);
    }
  }
  return parts;
}

Contents FilesThere(RunArchive& archive, Bucket* bucket) {
  Contents kept;
  const VersionStore& versions = archive.versions();
  Restorable snapshots(archive.state().fragments.size());
  std::set<VersionIndex::Key> thetas;
  for (const VersionPart& part : PartsThere(archive, bucket)) {
    Kept& kind = part.kind == VersionPart::kChange ? kept.blobs : kept.images;
    kind.bytes += RetainedFile(versions, part).value_or(FileRef()).bytes;
    if (part.kind == VersionPart::kChange) {
      kind.versions.push_back(
          archive.FilesOf(part.fragment, part.version).model_version);
    } else if (part.kind == VersionPart::kTheta) {
      thetas.emplace(part.fragment, part.version);
    } else if (thetas.contains({part.fragment, part.version})) {
      snapshots[part.fragment].insert(part.version);
    }
  }
  std::ranges::sort(kept.blobs.versions);
  kept.images.versions = VersionsOf(WholeModels(versions, snapshots));
  const bool in_store = bucket != nullptr || archive.fs()->Exists(JoinPath(
                                                 archive.dir(), kStoreMark));
  kept.restorable = in_store ? snapshots : versions.AllRestorable();
  kept.whole = WholeModels(versions, kept.restorable);
  for (const RoundRecord& round : archive.rounds()) {
    for (const auto& [worker, update] : round.updates) {
      if (!archive.fs()->Exists(archive.spools().CompletePath(
              update.fragment, update.round, worker, update.value.digest))) {
        continue;
      }
      ++kept.updates;
      kept.update_bytes += update.value.bytes;
    }
  }
  return kept;
}

std::string RoundState(const FragmentState& fragment) {
  if (fragment.folding.has_value()) {
    return absl::StrCat("round ", fragment.folding->round, " aggregating");
  }
  if (!fragment.open.has_value()) return "no round open";
  return absl::StrCat("round ", fragment.open->round, " open, ",
                      fragment.open->committed.size(), " of ",
                      fragment.open->leases.size(), " updates in");
}

std::string KeptText(const State& state, const Contents& kept) {
  std::string text = "\n  kept      ";
  if (state.parts > 1) {
    std::vector<uint64_t> rounds;
    for (const ModelVersion& model : kept.whole) {
      if (!model.IsMidRound()) rounds.push_back(model.round);
    }
    absl::StrAppend(&text, "rounds ", VersionRanges(rounds), " (as round:N); ");
  }
  absl::StrAppend(&text, "versions ", VersionRanges(VersionsOf(kept.whole)));
  for (const KeptModel& model : state.kept.Promised()) {
    const bool whole = IsWhole(model.model, kept.restorable);
    if (whole && model.reasons == kKeptPeriodically) continue;
    absl::StrAppend(&text, whole ? "\n            " : "\n  gone      ",
                    model.Describe());
  }
  return absl::StrCat(text, "\n  snapshots of versions ",
                      VersionRanges(kept.images.versions), " (",
                      FormatBytes(static_cast<double>(kept.images.bytes)),
                      ")\n  blobs     ", kept.blobs.versions.size(), " (",
                      FormatBytes(static_cast<double>(kept.blobs.bytes)), ")");
}

std::string RunState(const State& state) {
  if (state.finished) return absl::StrCat("finished: ", state.finish_reason);
  if (state.paused) return absl::StrCat("paused: ", state.pause_reason);
  return state.started ? "running" : "waiting for workers";
}

std::string ModelText(const State& state) {
  if (state.parts > 1) {
    return absl::StrCat(
        "\n  model     ", state.newest.Name(), "; ",
        state.released.has_value()
            ? absl::StrCat("round ", state.released->round, " aggregating")
            : RoundState(state.fragments.back()));
  }
  std::string text = absl::StrCat("\n  version   ", ThetaVersion(state));
  for (size_t f = 0; f < state.fragments.size(); ++f) {
    const FragmentState& fragment = state.fragments[f];
    absl::StrAppend(
        &text,
        state.fragments.size() < 2 ? ", "
                                   : absl::StrCat("\n  fragment ", f, ": "),
        "digest ", fragment.digest.Short(), "; ", RoundState(fragment));
  }
  return text;
}

void PrintText(RunArchive& archive, const Contents& kept) {
  const State& state = archive.state();
  std::string text = absl::StrCat(
      "run ", state.run, ": ", RunState(state), "\n  lineage   ",
      ToHex(state.lineage), ", epoch ", state.epoch, "\n  settings  ",
      state.settings_digest.Short(), "\n  journal   ",
      archive.journal().records, " records, ",
      FormatBytes(static_cast<double>(archive.journal().good_bytes)), " in ",
      archive.journal().segments.size(),
      archive.journal().segments.size() == 1 ? " segment" : " segments");
  if (archive.journal().tail_bytes > 0) {
    absl::StrAppend(&text, ", then a torn tail of ",
                    archive.journal().tail_bytes, " bytes");
  }
  text += ModelText(state);
  absl::StrAppend(&text, "\n  tokens    ", FormatCount(state.folded_tokens),
                  " trained", KeptText(state, kept), "\n  updates   ",
                  kept.updates, " (",
                  FormatBytes(static_cast<double>(kept.update_bytes)), ")\n");
  for (const auto& [name, worker] : state.workers) {
    absl::StrAppend(
        &text, absl::StrFormat(
                   "  worker    %-14s %-8s %d rounds, %s tokens trained\n",
                   name, MembershipName(worker.membership),
                   RoundsOf(state, worker), FormatCount(worker.tokens_folded)));
  }
  std::fputs(text.c_str(), stdout);
}

nlohmann::ordered_json KeptJson(const Kept& kept) {
  nlohmann::ordered_json json;
  json["versions"] = kept.versions;
  json["bytes"] = kept.bytes;
  return json;
}

nlohmann::ordered_json ModelsJson(const State& state, const Contents& kept) {
  std::map<uint64_t, std::vector<std::string>> reasons;
  for (const KeptModel& model : state.kept.Promised())
    reasons[model.model.version] = model.ReasonNames();
  auto json = nlohmann::ordered_json::array();
  for (const ModelVersion& model : kept.whole) {
    json.push_back({{"version", model.version},
                    {"round", nullptr},
                    {"reasons", reasons[model.version]}});
    if (model.round > 0 || model.version == 0)
      json.back()["round"] = model.round;
  }
  return json;
}

void PrintJson(RunArchive& archive, const Contents& kept) {
  const State& state = archive.state();
  nlohmann::ordered_json json;
  json["run"] = state.run;
  json["lineage"] = ToHex(state.lineage);
  json["epoch"] = state.epoch;
  json["settings_digest"] = state.settings_digest.ToHex();
  json["finished"] = state.finished;
  json["paused"] = state.paused;
  json["folded_tokens"] = state.folded_tokens;
  json["journal"] = {{"records", archive.journal().records},
                     {"segments", archive.journal().segments.size()},
                     {"bytes", archive.journal().good_bytes},
                     {"tail_bytes", archive.journal().tail_bytes}};
  json["fragments"] = nlohmann::ordered_json::array();
  for (const FragmentState& fragment : state.fragments) {
    json["fragments"].push_back({{"version", fragment.version},
                                 {"digest", fragment.digest.ToHex()},
                                 {"last_round", fragment.last_round},
                                 {"state", RoundState(fragment)}});
  }
  json["version"] = ThetaVersion(state);
  json["kept"] = ModelsJson(state, kept);
  json["images"] = KeptJson(kept.images);
  json["blobs"] = KeptJson(kept.blobs);
  json["updates"] = {{"count", kept.updates}, {"bytes", kept.update_bytes}};
  json["workers"] = nlohmann::ordered_json::array();
  for (const auto& [name, worker] : state.workers) {
    json["workers"].push_back(
        {{"name", name},
         {"membership", MembershipName(worker.membership)},
         {"rounds_folded", RoundsOf(state, worker)},
         {"tokens_folded", worker.tokens_folded}});
  }
  std::printf("%s\n", JsonLine(json).c_str());
}

absl::Status PrintRecord(const Journal::Record& record, bool as_json) {
  v1::Record message;
  if (!message.ParseFromArray(record.payload.data(),
                              static_cast<int>(record.payload.size()))) {
    return absl::DataLossError("the payload is not a record");
  }
  if (as_json) {
    nlohmann::ordered_json json;
    json["sequence"] = record.sequence;
    json["segment"] = record.segment;
    json["offset"] = record.offset;
    json["record"] = MessageToJson(message);
    std::printf("%s\n", JsonLine(json).c_str());
    return absl::OkStatus();
  }
  std::printf("%6lu  at %u:%-9lu %-18s %s\n",
              static_cast<unsigned long>(record.sequence), record.segment,
              static_cast<unsigned long>(record.offset),
              FactTypeName(record.type).c_str(), EventText(message).c_str());
  return absl::OkStatus();
}

absl::Status RunInspect(const Invocation& invocation) {
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(const auto source, RunSource::Open(invocation.positional[0],
                                                      RunSource::kJournal));
  const std::string& dir = source->dir();
  if (invocation.Has("records")) {
    return Journal::Scan(fs, dir,
                         [&](const Journal::Record& record) {
                           return PrintRecord(record, invocation.json);
                         })
        .status();
  }
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, dir));
  const Contents kept = FilesThere(*archive, source->bucket());
  if (invocation.json) {
    PrintJson(*archive, kept);
  } else {
    PrintText(*archive, kept);
  }
  return absl::OkStatus();
}

}  // namespace

CommandSpec InspectCommand() {
  CommandSpec command;
  command.name = "inspect";
  command.summary = "show the contents of a state directory";
  command.positional = {"[DIR]"};
  command.flags = {{"records", "", "print every journal record"}};
  command.details =
      "Lists the kept versions, which export, fork and rollback all accept.\n"
      "Read-only, and safe while the coordinator runs. With --records, a\n"
      "damaged journal is printed up to the damage.\n";
  command.details += kRunSourceHelp;
  command.example =
      "  dilococtl inspect state\n"
      "  dilococtl inspect state --records | tail\n";
  command.run = RunInspect;
  return command;
}

}  // namespace diloco
