#include "coordinator/cli/history_export.h"

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <map>
#include <optional>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/tensorboard.h"
#include "coordinator/history/round_joiner.h"

namespace diloco {
namespace {

bool IsInModel(const RoundRecord& round) {
  return round.published.has_value() && !round.undone;
}

// Returns a point without figures if the history does not have the round.
CurvePoint TimedPoint(const RunHistory& timed, const RoundRecord& round) {
  const auto point = std::partition_point(
      timed.points().begin(), timed.points().end(),
      [&](const CurvePoint& at) { return at.version < round.theta_version; });
  const bool found = point != timed.points().end() &&
                     point->round == round.opened.round &&
                     point->fragment == round.opened.fragment;
  return found ? *point : CurvePoint{};
}

// Returns the validation losses of a version. Every export takes their tags
// from here. They are also CSV columns, so all versions must have the same.
Scalars EvalScalars(const RunArchive& archive,
                    std::optional<uint64_t> version) {
  const auto& all = archive.evaluations();
  const auto found = version.has_value() ? all.find(*version) : all.end();
  const Evaluation eval =
      found == all.end() ? Evaluation{kNotKnown} : found->second;
  Scalars scalars = {{"eval_loss", eval.loss}};
  for (const std::string& set : archive.eval_sets())
    scalars.emplace_back("eval_loss/" + set, eval.sets.contains(set)
                                                 ? eval.sets.at(set)
                                                 : kNotKnown);
  return scalars;
}

Scalars SiteScalars(const RunArchive::SiteCurves& sites,
                    std::optional<uint64_t> version) {
  Scalars scalars;
  for (const auto& [site, curve] : sites) {
    const auto found = version.has_value() ? curve.find(*version) : curve.end();
    scalars.emplace_back("site_loss/" + site,
                         found == curve.end() ? kNotKnown : found->second);
  }
  return scalars;
}

std::optional<uint64_t> VersionOf(const RoundRecord& round) {
  return IsInModel(round) ? std::optional(round.theta_version) : std::nullopt;
}

// The scalars of a closed round, each a CSV column and a TensorBoard tag.
Scalars RoundScalars(const RunArchive& archive, const RoundRecord& round,
                     const CurvePoint& point) {
  const RoundClosed closed = round.closed.value_or(RoundClosed{});
  Scalars scalars = {
      {"train_loss",
       closed.members.empty() || closed.loss == 0 ? kNotKnown : closed.loss},
      {"pseudogradient_norm", MeanNorm(closed)},
      {"outer_lr", round.closed.has_value() ? closed.step.lr : 0},
      {"duration_seconds",
       round.restarted ? kNotKnown : absl::ToDoubleSeconds(closed.duration)},
      {kThroughputTag, point.tokens_per_second},
      {"updates", closed.members.size()},
      {"missing_updates", closed.missing.size()},
      {"rejected_updates", round.refused.size()},
  };
  const Scalars losses = EvalScalars(archive, VersionOf(round));
  scalars.insert(scalars.begin() + 1, losses.begin(), losses.end());
  return scalars;
}

// The scalars that come last in a row of the CSV file.
Scalars LaterScalars(const RunArchive::SiteCurves& sites,
                     const RoundRecord& round) {
  const InnerMeans means = InnerMeansOf(round);
  Scalars scalars = SiteScalars(sites, VersionOf(round));
  scalars.insert(scalars.begin(),
                 {{"inner_lr", means.lr}, {"grad_norm", means.grad_norm}});
  return scalars;
}

std::string CsvNumber(double value) {
  return std::isnan(value) ? "" : absl::StrFormat("%.9g", value);
}

std::string SettingsCell(const RoundRecord& round) {
  std::vector<std::string> changes;
  for (const SettingsChanged& changed : round.settings) {
    for (const SettingsChanged::Change& change : changed.changes) {
      changes.push_back(absl::StrCat(changed.reason,
                                     changed.reason.empty() ? "" : ": ",
                                     change.key, "=", change.after));
    }
  }
  return CsvText(absl::StrJoin(changes, "; "));
}

}  // namespace

InnerMeans InnerMeansOf(const RoundRecord& round) {
  if (!round.closed.has_value()) return {};
  double lr = 0, lr_steps = 0, norm = 0, norm_steps = 0;
  for (const RoundMember& member : round.closed->members) {
    const auto update = round.updates.find(member.worker);
    if (update == round.updates.end()) continue;
    const UpdateValue& value = update->second.value;
    lr += value.lr_sum;
    lr_steps += value.steps;
    norm += value.grad_norm * value.steps;
    if (value.grad_norm > 0) norm_steps += value.steps;
  }
  return {lr_steps > 0 ? lr / lr_steps : kNotKnown,
          norm_steps > 0 ? norm / norm_steps : kNotKnown};
}

std::string CsvText(absl::string_view text) {
  if (text.empty()) return "";
  const std::string plain = Printable(text);
  const size_t first = plain.find_first_not_of(' ');
  const bool formula =
      first != std::string::npos && absl::StrContains("=+-@", plain[first]);
  return absl::StrCat(formula ? "\"'" : "\"",
                      absl::StrReplaceAll(plain, {{"\"", "\"\""}}), "\"");
}

absl::Status PrintHistoryCsv(const RunArchive& archive,
                             const RunHistory& timed) {
  ASSIGN_OR_RETURN(const RunArchive::SiteCurves sites,
                   archive.ReadSiteCurves());
  std::string csv = "fragment,round,undone,model_version,tokens,time,";
  for (const auto& [name, value] : RoundScalars(archive, {}, {})) {
    absl::StrAppend(&csv, name, ",");
  }
  csv += "closed_because,settings_changed";
  // Later columns come last, so that the others keep their places.
  for (const auto& [name, value] : LaterScalars(sites, {}))
    absl::StrAppend(&csv, ",", name);
  csv += "\r\n";
  std::fputs(csv.c_str(), stdout);
  return archive.ForEachRound([&](const RoundRecord& round) {
    if (!round.closed.has_value()) return;
    const CurvePoint point = TimedPoint(timed, round);
    csv = absl::StrCat(round.opened.fragment, ",", round.opened.round,
                       round.undone ? ",true," : ",false,",
                       round.published.has_value()
                           ? absl::StrCat(round.theta_version, ",",
                                          round.published->folded_tokens)
                           : ",",
                       ",",
                       std::isnan(point.time)
                           ? ""
                           : FormatWallTime(std::llround(point.time * 1000)),
                       ",");
    for (const auto& [name, value] : RoundScalars(archive, round, point)) {
      csv += CsvNumber(value) + ",";
    }
    absl::StrAppend(&csv, CsvText(round.closed->reason), ",",
                    SettingsCell(round));
    for (const auto& [name, value] : LaterScalars(sites, round))
      csv += "," + CsvNumber(value);
    csv += "\r\n";
    std::fputs(csv.c_str(), stdout);
  });
}

absl::Status ForEachPoint(
    const RunArchive& archive, const RunHistory& timed, double now,
    const std::function<void(const ScalarsAtStep&)>& visit) {
  // A round without a time takes the last known one, or else the first.
  double time = now;
  for (const CurvePoint& point : timed.points())
    time = std::fmin(time, point.time);
  time = std::fmax(time, 0);
  ASSIGN_OR_RETURN(const RunArchive::SiteCurves sites,
                   archive.ReadSiteCurves());
  Scalars first = EvalScalars(archive, 0);
  for (const auto& scalar : SiteScalars(sites, 0)) first.push_back(scalar);
  visit({time, archive.first_tokens(), std::move(first)});
  // The rounds of different fragments need not end in the order they opened.
  std::multimap<uint64_t, RoundRecord> waiting;
  uint64_t shown = 0;
  const bool in_order = !ReportsFragments(archive.state());
  const auto show_first = [&] {
    const RoundRecord round =
        std::move(waiting.extract(waiting.begin()).mapped());
    const CurvePoint point = TimedPoint(timed, round);
    const bool newer = timed.points().empty() ||
                       round.theta_version > timed.points().back().version;
    time = std::fmax(time, newer ? now : point.time);
    shown = round.theta_version;
    Scalars scalars = RoundScalars(archive, round, point);
    for (const auto& scalar : LaterScalars(sites, round))
      scalars.push_back(scalar);
    visit({time, round.published.value_or(VersionPublished()).folded_tokens,
           std::move(scalars)});
  };
  RETURN_IF_ERROR(archive.ForEachRound([&](const RoundRecord& round) {
    if (IsInModel(round)) waiting.emplace(round.theta_version, round);
    while (!waiting.empty() &&
           (in_order || waiting.begin()->first <= shown + 1))
      show_first();
  }));
  while (!waiting.empty()) show_first();
  return absl::OkStatus();
}

std::string EventFilePath(const std::string& dir, const RunArchive& archive) {
  return JoinPath(dir, "events.out.tfevents.0." + archive.state().run);
}

absl::Status WriteHistoryEvents(const RunArchive& archive,
                                const RunHistory& timed,
                                const std::string& path) {
  FileSystem* const fs = archive.fs();
  // TensorBoard would read a file whose name has "tfevents" in it.
  const std::string staged =
      NewNameBeside(fs, JoinPath(DirName(path), ".history"));
  ASSIGN_OR_RETURN(const auto file, fs->OpenForWrite(staged));
  absl::Status status;
  uint64_t size = 0;
  const auto append = [&](const ScalarsAtStep& point) {
    const std::string events =
        (size == 0 ? EventFileHeader(point.unix_seconds) : "") +
        ScalarEvent(point.unix_seconds, point.step, point.scalars);
    if (status.ok()) status = file->WriteAt(size, events);
    size += events.size();
  };
  status.Update(ForEachPoint(archive, timed, kNotKnown, append));
  if (status.ok()) status = file->Sync();
  if (status.ok()) status = fs->Rename(staged, path);
  if (!status.ok()) fs->Remove(staged).IgnoreError();
  return status;
}

}  // namespace diloco
