#include "coordinator/runtime/health.h"

#include <algorithm>
#include <cmath>
#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "common/base/median.h"
#include "common/io/disk_watch.h"
#include "coordinator/core/loss_verdict.h"

namespace diloco {
namespace {

// One bad round is noise.
constexpr int kRoundsInARow = 3;
constexpr int kVoidRoundsInARow = 5;
// Kinds of text differ by less than this in loss, and in norm.
constexpr double kOddLossFactor = 2;
constexpr double kOddNormFactor = 5;
constexpr absl::Duration kCertificateNotice = absl::Hours(14 * 24);

}  // namespace

void NoteStall(std::vector<HealthFinding>& findings) {
  std::erase_if(findings, [](const HealthFinding& old) {
    return old.kind == HealthFinding::kStall;
  });
  if (const std::string stall = DiskStall(Disks::kAll); !stall.empty())
    findings.insert(
        findings.begin(),
        {HealthFinding::kStall, "",
         stall + ". Check that disk, or move the run to another machine"});
}

std::string UntrainedModelAdvice(const Policy& policy, const State& state) {
  const GuardState& guard = state.guard;
  const double first = guard.texts.empty()
                           ? guard.first_loss
                           : guard.texts.begin()->second.first_loss;
  const double guessing = std::log(static_cast<double>(guard.vocab));
  if (!policy.fine_tunes || guard.vocab == 0 || first == kNoLoss ||
      first < 0.85 * guessing)
    return "";
  return absl::StrFormat(
      "the model seems untrained: its first loss was %.2f, and guessing gives "
      "%.2f. But the run has a fine-tune's low rate. To pretrain, start again "
      "with dilococtl config init --from-scratch; otherwise, check the "
      "tokenizer",
      first, guessing);
}

std::string FleetSizeAdvice(const Policy& policy, const State& state,
                            const std::vector<std::string>& derived) {
  // A site counts, or stops counting, after this many rounds.
  constexpr uint64_t kRoundsToSettle = 10;
  uint64_t recent = 0, settled = 0;
  for (const auto& [name, worker] : state.workers) {
    if (worker.rounds_missed >= kRoundsToSettle) continue;
    ++recent;
    settled += worker.membership == Membership::kActive &&
               RoundsOf(state, worker) >= kRoundsToSettle;
  }
  const uint64_t expected = policy.expected_workers;
  if (expected == 0 || settled == 0 || state.finished ||
      (settled <= 2 * expected && 2 * recent >= expected))
    return "";
  return absl::StrFormat(
      "the settings suit %1$d workers, but the run has %2$d. Set join.expected "
      "to %2$d in the run file, "
      "restart the coordinator, and run dilococtl set %3$s",
      expected, settled,
      std::ranges::count(derived, "outer.momentum") > 0
          ? absl::StrJoin(derived, " auto ") + " auto"
          : absl::StrCat("with the batch, rate and outer step that config init "
                         "--workers ",
                         settled, " writes"));
}

void Health::Streak::Note(std::string now) {
  length = now.empty() ? 0 : length + 1;
  cause = std::move(now);
}

void Health::Learn(const Fact& fact) {
  if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    workers_[update->worker].loss = update->value.loss;
  } else if (const auto* refused = std::get_if<UpdateRefused>(&fact)) {
    if (refused->fragment != 0) return;
    workers_[refused->worker].odd.Note(
        absl::StrCat("its updates are rejected (", refused->reason, ")"));
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    Close(*closed);
  } else if (const auto* departed = std::get_if<WorkerDeparted>(&fact)) {
    workers_.erase(departed->worker);
  } else if (std::holds_alternative<LineageStarted>(fact)) {
    workers_.clear();
    void_rounds_.clear();
  }
}

void Health::Close(const RoundClosed& closed) {
  void_rounds_[closed.fragment].Note(
      closed.IsVoid()
          ? absl::StrCat("round ", closed.round, ": ", closed.reason)
          : "");
  // The intervals of the fragments overlap, so all would see one spike.
  if (closed.members.empty() || closed.fragment != 0) return;
  std::vector<double> norms, norms_per_lr, losses;
  for (const RoundMember& member : closed.members) {
    norms.push_back(member.ScreenedNorm().whole);
    norms_per_lr.push_back(member.ScreenedNorm().per_lr);
    if (const double loss = workers_[member.worker].loss; loss != 0)
      losses.push_back(loss);
  }
  // With the lower median, the other one of two workers is the yardstick.
  const double norm = LowerMedian(norms), per_lr = LowerMedian(norms_per_lr),
               loss = LowerMedian(losses);
  for (const RoundMember& member : closed.members) {
    std::string cause = Oddity(member, norm, per_lr, loss);
    if (!cause.empty() && closed.members.size() == 2) {
      const bool first = member.worker == closed.members[0].worker;
      absl::StrAppend(&cause, ". Its only peer is worker ",
                      closed.members[first ? 1 : 0].worker,
                      ", which may be the faulty one");
    }
    workers_[member.worker].odd.Note(std::move(cause));
  }
}

std::string Health::Oddity(const RoundMember& member, double peer_norm,
                           double peer_norm_per_lr, double peer_loss) {
  // Fewer steps, or the ramp of a new worker, change only one of the two norms.
  if (peer_norm > 0 &&
      member.ScreenedNorm().whole > kOddNormFactor * peer_norm &&
      member.ScreenedNorm().per_lr > kOddNormFactor * peer_norm_per_lr) {
    return absl::StrFormat("its updates are %.0f times as large",
                           member.ScreenedNorm().whole / peer_norm);
  }
  const double loss = workers_[member.worker].loss;
  if (peer_loss <= 0 || loss <= kOddLossFactor * peer_loss + 2) return "";
  return absl::StrFormat("its loss is %.3g, and theirs %.3g", loss, peer_loss);
}

std::vector<HealthFinding> Health::Findings(const State& state,
                                            const Host& host) const {
  std::vector<HealthFinding> findings;
  if (const GuardVerdict verdict = Divergence(state, host.data_repeats);
      !verdict.healthy())
    findings.push_back({HealthFinding::kDiverging, "", verdict.text});
  if (const GuardVerdict rise = ValidationRising(state, host.data_repeats);
      !rise.healthy())
    findings.push_back({HealthFinding::kValidationRising, "", rise.text});
  const auto voided = std::ranges::find_if(void_rounds_, [](const auto& entry) {
    return entry.second.length >= kVoidRoundsInARow;
  });
  if (host.idle >= kLongestIdle) {
    findings.push_back(
        {HealthFinding::kNotAdvancing, "",
         absl::StrCat("the run is not advancing: no worker has trained for ",
                      absl::ToInt64Minutes(host.idle),
                      " minutes. See dilococtl status for what it waits for, "
                      "and start or restart those workers")});
  } else if (voided != void_rounds_.end()) {
    const Streak& void_rounds = voided->second;
    findings.push_back(
        {HealthFinding::kNotAdvancing, "",
         absl::StrCat(
             "the run is not advancing: ", void_rounds.length,
             " rounds in a row were void (", void_rounds.cause,
             "). See dilococtl history for the rejected or missing updates")});
  }
  for (const auto& [name, worker] : workers_) {
    if (worker.odd.length < kRoundsInARow) continue;
    findings.push_back(
        {HealthFinding::kOddWorker, name,
         absl::StrCat(
             "worker ", name, " is unlike its peers: ", worker.odd.cause,
             ". Check its data and learning rate, or run dilococtl evict ",
             name)});
  }
  if (!host.no_room.empty()) findings.push_back(DiskFinding(host.no_room));
  if (!host.store.empty())
    findings.push_back({HealthFinding::kStore, "", host.store});
  if (!host.waiting.empty())
    findings.push_back({HealthFinding::kWaiting, "", host.waiting});
  if (host.certificate_left < kCertificateNotice) {
    findings.push_back(
        {HealthFinding::kCertificate, "",
         absl::StrCat(
             "the server's or the CA's certificate has ",
             std::max<int64_t>(0, host.certificate_left / absl::Hours(1)),
             " hours left. Renew it; a new CA also needs a restart of the "
             "coordinator")});
  }
  return findings;
}

HealthFinding DiskFinding(const std::string& cause) {
  return {HealthFinding::kDisk, "",
          absl::StrCat("the run waits for disk space (", cause,
                       "). Free some, enlarge the disk, or delete old models "
                       "with dilococtl prune. The run then resumes by itself")};
}

}  // namespace diloco
