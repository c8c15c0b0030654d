#include "coordinator/api/control_codec.h"

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/base/version.h"
#include "common/security/percent_encoding.h"
#include "common/wire/control_fields.h"
#include "common/wire/message_codec.h"
#include "common/wire/protocol.h"
#include "common/wire/settings_codec.h"

namespace diloco {
namespace {

// Longest free text that is taken from a worker; the rest is cut.
constexpr size_t kMaxText = 256;
// More than any shard that is handed out holds.
constexpr uint64_t kMaxEvalTokens = uint64_t{1} << 32;

// At most kMaxText bytes, not cut inside a character.
std::string ShortText(const std::string& text) {
  if (text.size() <= kMaxText) return text;
  size_t end = kMaxText;
  while (end > 0 && (text[end] & 0xC0) == 0x80) --end;
  return text.substr(0, end);
}

// Returns false for a slice of eval.shard in a run that has none.
bool NameShard(const std::optional<FileRef>& shard, v1::EvalView* eval) {
  if (eval->shard_bytes() > 0) return true;  // It is of a named set.
  if (!shard.has_value()) return false;
  eval->set_shard_digest(shard->digest.ToBytes());
  eval->set_shard_bytes(shard->bytes);
  return true;
}

}  // namespace

std::string PeerAddress(absl::string_view peer) {
  for (absl::string_view scheme : {"ipv4:", "ipv6:", "unix:"}) {
    if (absl::StartsWith(peer, scheme)) peer.remove_prefix(scheme.size());
  }
  // gRPC gives a URI, in which IPv6 brackets and zones are escaped.
  return PercentDecode(peer);
}

DILOCO_FIELDS(JoinEvent, worker, attempt, previous_session,
              (new_session, APART), fresh, take_over, (peer, APART),
              (files, APART), sources, data_cursor, (from_related_run, APART),
              takes_text, data_digest);
absl::StatusOr<JoinEvent> DecodeJoin(const v1::JoinRequest& request,
                                     const std::string& peer) {
  RETURN_IF_ERROR(ValidateName("worker name", request.worker()));
  if (request.attempt().size() != kSessionBytes) {
    return absl::InvalidArgumentError(
        absl::StrCat("attempt must be ", kSessionBytes, " random bytes, got ",
                     request.attempt().size()));
  }
  if (!request.previous_session().empty() &&
      request.previous_session().size() != kSessionBytes) {
    return absl::InvalidArgumentError(
        absl::StrCat("previous_session must be empty or ", kSessionBytes,
                     " bytes, got ", request.previous_session().size()));
  }
  constexpr size_t kMaxDigestBytes = 64;  // The journal stores the digest.
  if (request.data_digest().size() > kMaxDigestBytes) {
    return absl::InvalidArgumentError(absl::StrCat(
        "data_digest must have at most ", kMaxDigestBytes, " bytes"));
  }
  JoinEvent event;
  RETURN_IF_ERROR(FromWire(request, &event));
  event.peer = PeerAddress(peer);
  RETURN_IF_ERROR(WithContext(FromWire(request.data_files(), &event.files),
                              "digest of a file"));
  return event;
}

void EncodeJoined(const JoinReply& reply, v1::JoinResponse* out) {
  ToWire(reply, out);
  EncodeProtocol(out->mutable_protocol());
  out->set_build(BuildVersion());
}

void EncodeView(const RunView& view, const std::optional<FileRef>& eval_shard,
                v1::RunView* out) {
  ToWire(view, out);
  bool named = true;
  for (v1::EvalView& eval : *out->mutable_evals())
    named &= NameShard(eval_shard, &eval);
  if (!named) out->clear_evals();
  if (out->has_probe() && !NameShard(eval_shard, out->mutable_probe()))
    out->clear_probe();
}

absl::StatusOr<ProgressReport> DecodeProgress(
    const v1::ProgressReport& report) {
  ProgressReport progress;
  RETURN_IF_ERROR(FromWire(report, &progress));
  progress.state = ShortText(progress.state);
  progress.data_repeats = Printable(ShortText(progress.data_repeats));
  for (std::string* trouble : {&progress.store_trouble, &progress.gpu_trouble,
                               &progress.checkpoint_trouble})
    *trouble = Printable(trouble->substr(0, 1 << 10));
  if (progress.text.has_value())
    progress.text->trouble =
        Printable(progress.text->trouble.substr(0, 1 << 10));
  if (report.probe().tokens() > kMaxEvalTokens) {
    return absl::InvalidArgumentError(absl::StrCat(
        "probe of version ", report.probe().version(), ": expected at most ",
        kMaxEvalTokens, " tokens, got ", report.probe().tokens()));
  }
  return progress;
}

void EncodeProgress(const ProgressReport& progress, v1::ProgressReport* out) {
  ToWire(progress, out);
  out->clear_probe();
  out->clear_offer();
  out->clear_text();
  out->clear_store_bytes_received();
  out->clear_store_errors();
  out->clear_store_trouble();
}

DILOCO_FIELDS(ResolveOutcome, fencing, version, (steps, AS, files));
void EncodeResolve(const ResolveOutcome& outcome, v1::ResolveResponse* out) {
  ToWire(outcome, out);
}

DILOCO_FIELDS(EvalReportEvent, (worker, APART), version, slice, loss_sum,
              tokens);
absl::StatusOr<EvalReportEvent> DecodeEvalReport(const v1::EvalReport& report) {
  // The sum may be no number: that a model has diverged is worth reporting.
  if (report.tokens() == 0 || report.tokens() > kMaxEvalTokens) {
    return absl::InvalidArgumentError(absl::StrCat(
        "evaluation of version ", report.version(), " slice ", report.slice(),
        ": expected 1 to ", kMaxEvalTokens, " tokens, got ", report.tokens()));
  }
  EvalReportEvent event;
  RETURN_IF_ERROR(FromWire(report, &event));
  return event;
}

}  // namespace diloco
