#include "worker/runtime/evaluation.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

// A worker that evaluates more slowly than the run advances must still train.
constexpr int kMostProbeRepeats = 3;
// A shard is downloaded in pages. The first one has room for any usual header.
constexpr uint64_t kShardPageBytes = 1024;
constexpr uint64_t kShardPagesAtOnce = 4096;

uint64_t ShardPages(uint64_t bytes) {
  return (bytes + kShardPageBytes - 1) / kShardPageBytes;
}

uint64_t NewestVersionSeen(Link& link) {
  const RunView view = link.view().value_or(RunView());
  uint64_t newest = 0;
  for (const FragmentView& of : view.fragments) newest += of.version;
  return newest;
}

absl::StatusOr<LossSum> SumLosses(AgentSession& session, const TokenFile& file,
                                  const EvalView& eval) {
  const int64_t seq_len = session.joined.settings.train.seq_len;
  const auto total = static_cast<int64_t>(
      SequencesOf(file, session.joined.settings.train.seq_len));
  const int64_t end = static_cast<int64_t>(eval.first_window + eval.windows);
  if (end > total) {
    return absl::InternalError(
        absl::StrCat("slice ", eval.slice, " ends at sequence ", end,
                     ", the evaluation shard has ", total));
  }
  const int64_t per_batch = std::max<int64_t>(
      1, static_cast<int64_t>(session.joined.settings.train.batch_tokens) /
             seq_len);
  LossSum sum;
  for (int64_t w = static_cast<int64_t>(eval.first_window); w < end;
       w += per_batch) {
    // The coordinator reassigns a draining worker's slice.
    if (session.link->hand_in_by().has_value()) {
      return absl::CancelledError("leaving");
    }
    Batch batch;
    batch.windows = std::min(per_batch, end - w);
    batch.ids_per_window = seq_len + 1;
    batch.document_end = session.joined.settings.document_end;
    batch.ids.resize(static_cast<size_t>(batch.windows * batch.ids_per_window));
    for (int64_t row = 0; row < batch.windows; ++row) {
      RETURN_IF_ERROR(file.ReadFor(
          static_cast<uint64_t>(session.joined.settings.model.vocab),
          static_cast<uint64_t>((w + row) * seq_len),
          absl::MakeSpan(batch.ids).subspan(
              static_cast<size_t>(row * batch.ids_per_window),
              static_cast<size_t>(batch.ids_per_window))));
    }
    ASSIGN_OR_RETURN(const LossSum part,
                     session.trainer->EvaluateAnchor(batch));
    sum.loss_sum += part.loss_sum;
    sum.tokens += part.tokens;
  }
  return sum;
}

}  // namespace

uint64_t SequencesOf(const TokenFile& file, uint32_t seq_len) {
  return file.tokens() == 0 ? 0 : (file.tokens() - 1) / seq_len;
}

absl::StatusOr<LossSum> EvaluateSequences(AgentSession& session,
                                          const TokenFile& file,
                                          const EvalView& eval) {
  absl::StatusOr<LossSum> sum;
  RETURN_IF_ERROR(session.trainer->replica->WhileEvaluating([&] {
    sum = SumLosses(session, file, eval);
    return sum.status();
  }));
  return sum;
}

absl::Status SliceEvaluator::Fill(const EvalView& eval, SparseShard& shard,
                                  uint64_t first, uint64_t end) {
  const Link::Transfer transfer(s_.link.get(), Link::Transfer::Kind::kDownload,
                                0, ~0ull);
  // A copy that was deleted would come back with zeros in place of its ids.
  if (!s_.options.fs->Exists(shard.path)) shard.held.clear();
  ASSIGN_OR_RETURN(const std::unique_ptr<WritableFile> file,
                   s_.options.fs->OpenForWrite(shard.path));
  if (shard.held.empty()) {
    RETURN_IF_ERROR(file->Truncate(0));
    RETURN_IF_ERROR(file->Truncate(eval.shard_bytes));
    shard.held.resize(ShardPages(eval.shard_bytes));
  }
  const uint64_t pages = ShardPages(std::min(end, eval.shard_bytes));
  for (uint64_t page = first / kShardPageBytes; page < pages; ++page) {
    if (shard.held[page]) continue;
    uint64_t stop = page + 1;
    while (stop < std::min(pages, page + kShardPagesAtOnce) &&
           !shard.held[stop])
      ++stop;
    TextRange range = {.name = eval.shard_digest.ToHex()};
    range.offset = page * kShardPageBytes;
    range.bytes =
        std::min(stop * kShardPageBytes, eval.shard_bytes) - range.offset;
    const absl::StatusOr<std::string> bytes =
        s_.options.port->ReadText(range, transfer.cancel());
    // The agent tries again if the coordinator is busy, but not if a disk is
    // full.
    if (absl::IsResourceExhausted(bytes.status()))
      return absl::UnavailableError(bytes.status().message());
    RETURN_IF_ERROR(bytes.status());
    if (bytes->size() != range.bytes)
      return absl::DataLossError("the validation shard has ended too early");
    RETURN_IF_ERROR(file->WriteAt(range.offset, *bytes));
    for (uint64_t i = page; i < stop; ++i) shard.held[i] = true;
  }
  return absl::OkStatus();
}

absl::StatusOr<TokenFile> SliceEvaluator::FileOf(const EvalView& eval) {
  SparseShard& shard = shards_[eval.shard_digest];
  if (shard.path.empty()) {
    shard.path = JoinPath(s_.options.scratch,
                          absl::StrCat("eval-", shards_.size(), ".bin"));
  }
  const RunSettings& settings = s_.joined.settings;
  const auto open_with = [&](uint64_t first,
                             uint64_t end) -> absl::StatusOr<TokenFile> {
    RETURN_IF_ERROR(Fill(eval, shard, first, end));
    return TokenFile::Open(s_.options.fs, shard.path, settings.eval_format);
  };
  const absl::StatusOr<TokenFile> head = open_with(0, 1);
  // The header may be longer than a page.
  if (absl::IsInvalidArgument(head.status()))
    return open_with(0, eval.shard_bytes);
  RETURN_IF_ERROR(head.status());
  const TokenLayout& layout = head->layout();
  const auto width = static_cast<uint64_t>(layout.width);
  const auto start_of = [&](uint64_t sequence) -> uint64_t {
    return layout.start + sequence * settings.train.seq_len * width;
  };
  // The last sequence needs one more id as its last target.
  return open_with(start_of(eval.first_window),
                   start_of(eval.first_window + eval.windows) + width);
}

absl::StatusOr<LossSum> SliceEvaluator::EvaluateWindows(const EvalView& eval) {
  ASSIGN_OR_RETURN(const TokenFile file, FileOf(eval));
  return EvaluateSequences(s_, file, eval);
}

absl::Status SliceEvaluator::EvaluateSlice(const RunView& view,
                                           uint64_t version, uint32_t slice) {
  for (const EvalView& eval : view.evals) {
    if (eval.version != version || eval.slice != slice) continue;
    const std::string what =
        absl::StrCat(" worker=", s_.options.worker, " version=", eval.version,
                     " slice=", slice, " windows=", eval.windows);
    DILOCO_LOG(DEBUG) << "evaluating" << what;
    const Instant begin = s_.options.clock->Now();
    ASSIGN_OR_RETURN(const LossSum sum, EvaluateWindows(eval));
    DILOCO_LOG(DEBUG) << "evaluated" << what << " seconds="
                      << absl::ToDoubleSeconds(s_.options.clock->Now() - begin)
                      << " tokens=" << sum.tokens << " loss="
                      << sum.loss_sum / static_cast<double>(sum.tokens);
    s_.link->AddEval(eval.version, slice, sum);
    s_.machine.Evaluated(slice);
    return absl::OkStatus();
  }
  return absl::OkStatus();
}

absl::StatusOr<ProbeReport> SliceEvaluator::ProbeOn(const EvalView& slice) {
  ASSIGN_OR_RETURN(const LossSum sum, EvaluateWindows(slice));
  return ProbeReport{slice.version, slice.first_window, slice.windows,
                     sum.loss_sum, sum.tokens};
}

// The reply does not say whether the probe was compared, but the coordinator
// keeps a version's losses at least until it publishes the next.
bool SliceEvaluator::WasCompared(const ProbeReport& probe) const {
  return probe.tokens > 0 && NewestVersionSeen(*s_.link) == probe.version;
}

bool SliceEvaluator::ShouldRepeatProbe(const RunView& view) const {
  return probe_repeats_left_ > 0 && !s_.link->away() &&
         view.probe.has_value() && view.probe->windows > 0 &&
         std::ranges::equal(s_.local.fragments, view.fragments, {},
                            &HeldFragment::version, &FragmentView::version) &&
         std::ranges::count(s_.local.evaluated, view.probe->slice) == 0;
}

absl::Status SliceEvaluator::RepeatProbe(const EvalView& slice) {
  --probe_repeats_left_;
  s_.Report("evaluating");
  ProgressReport report = s_.progress;
  ASSIGN_OR_RETURN(report.probe, ProbeOn(slice));
  RETURN_IF_ERROR(s_.options.port->Report(report).status());
  s_.link->BeatSoon();  // A probe clears the worker's request for data.
  if (WasCompared(*report.probe)) {
    probe_repeats_left_ = 0;
    DILOCO_LOG(INFO) << "repeated probe passed worker=" << s_.options.worker
                     << " version=" << slice.version;
  } else if (probe_repeats_left_ == 0) {
    DILOCO_LOG(WARNING)
        << "the run advanced during every probe, so this device may be "
           "unchecked; run diloco-worker doctor worker="
        << s_.options.worker;
  }
  return absl::OkStatus();
}

absl::Status SliceEvaluator::Probe(const RunView& view) {
  if (!s_.progress.probe.has_value() ||
      s_.progress.probe->version != ThetaVersion(s_.local)) {
    ProbeReport probe;
    probe.version = ThetaVersion(s_.local);
    if (view.probe.has_value() &&
        view.probe->version == ThetaVersion(s_.local)) {
      ASSIGN_OR_RETURN(probe, ProbeOn(*view.probe));
    }
    s_.progress.probe = probe;
  }
  ProbeReport probe = *s_.progress.probe;
  RETURN_IF_ERROR(s_.options.port->Report(s_.progress).status());
  s_.machine.SetProbeDue(false);
  s_.progress.probe.reset();
  const bool late = NewestVersionSeen(*s_.link) > 0;
  probe_repeats_left_ = late && !WasCompared(probe) ? kMostProbeRepeats : 0;
  if (probe.tokens == 0) {
    DILOCO_LOG(INFO) << "probe passed worker=" << s_.options.worker
                     << " version=" << probe.version
                     << " step_seconds=" << s_.progress.step_seconds
                     << " loss=\"not compared: no evaluation of this version\"";
  } else {
    DILOCO_LOG(INFO) << "probe passed worker=" << s_.options.worker
                     << " version=" << probe.version
                     << " step_seconds=" << s_.progress.step_seconds << " loss="
                     << probe.loss_sum / static_cast<double>(probe.tokens);
  }
  return absl::OkStatus();
}

}  // namespace diloco
