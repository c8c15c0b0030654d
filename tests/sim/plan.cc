#include "tests/sim/plan.h"

#include <algorithm>
#include <iterator>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "tests/sim/first_run.h"
#include "worker/simulate/stream.h"

namespace diloco::sim {
namespace {

// int2 has a stream of its own, so that most seeds keep their plans.
Codec DrawCodec(Stream& stream, Stream two_bits) {
  static_assert(kCodecs[std::size(kCodecs) - 1] == Codec::kInt2);
  const Codec other = kCodecs[stream.Below(std::size(kCodecs) - 1)];
  return two_bits.Below(std::size(kCodecs)) == 0 ? Codec::kInt2 : other;
}

constexpr FaultKind kKinds[] = {
    FaultKind::kCoordinatorCrash,
    FaultKind::kRottenImage,
    FaultKind::kWorkerCrash,
    FaultKind::kWorkerCrash,
    FaultKind::kWorkerLosesScratch,
    FaultKind::kWorkerLeaves,
    FaultKind::kCut,
    FaultKind::kCut,
    FaultKind::kSlow,
    FaultKind::kDiskFull,
    FaultKind::kFailedSync,
    FaultKind::kFailedWrite,
    FaultKind::kLostRequest,
    FaultKind::kLostReply,
    FaultKind::kLostReply,
    FaultKind::kLateRequest,
    FaultKind::kRepeated,
    FaultKind::kRepeated,
    FaultKind::kCorrupted,
    FaultKind::kPause,
    FaultKind::kDrain,
};

constexpr FaultKind kStoreKinds[] = {
    FaultKind::kLeaderLost,     FaultKind::kLeaderPaused,
    FaultKind::kLeaderCutOff,   FaultKind::kLostJournal,
    FaultKind::kStoreDown,      FaultKind::kStoreThrottles,
    FaultKind::kLostStoreReply, FaultKind::kLostStoreReply,
    FaultKind::kDamagedSlice,   FaultKind::kSlowAggregator};

constexpr FaultKind kObjectKinds[] = {
    FaultKind::kLostSlice, FaultKind::kLostSlice, FaultKind::kLostManifest,
    FaultKind::kBucketFull};

// Each fault has a stream of its own: what one draws moves no other.
Fault DrawFault(const SimOptions& options, size_t number, Instant at) {
  Stream stream(options.seed, absl::StrCat("fault ", number));
  Fault fault;
  fault.at = at;
  fault.kind = kKinds[stream.Below(std::size(kKinds))];
  fault.worker =
      static_cast<int>(stream.Below(static_cast<uint64_t>(options.workers)));
  fault.message = static_cast<Message>(stream.Below(kMessages));
  fault.n = static_cast<int>(1 + stream.Below(12));
  fault.keep = stream.Chance(0.5) ? 0 : stream.Below(400);
  fault.power_cut = stream.Chance(0.5);
  fault.factor = 2 + 4 * stream.Uniform();
  const double seconds = stream.Exponential(25);
  fault.lasts = absl::Milliseconds(static_cast<int64_t>(1000 * seconds) + 500);
  switch (fault.kind) {
    case FaultKind::kCoordinatorCrash:
    case FaultKind::kRottenImage:
    case FaultKind::kPause:
      fault.worker = -1;
      break;
    case FaultKind::kDiskFull:
    case FaultKind::kFailedSync:
    case FaultKind::kFailedWrite:
      if (stream.Chance(0.5)) fault.worker = -1;
      break;
    case FaultKind::kLateRequest:
    case FaultKind::kRepeated:
      fault.lasts = absl::Milliseconds(
          100 + static_cast<int64_t>(stream.Exponential(4000)));
      break;
    default:
      break;
  }
  if (options.store && stream.Chance(0.6)) {
    fault.kind = kStoreKinds[stream.Below(std::size(kStoreKinds))];
    fault.worker = -1;
    // A backup or a rollback rightly refuses a version that awaits its repair.
    if (stream.Chance(0.3)) {
      fault.kind = options.operations > 0
                       ? FaultKind::kBucketFull
                       : kObjectKinds[stream.Below(std::size(kObjectKinds))];
    }
  }
  return fault;
}

// The first is a backup. Rollbacks and restores prolong the run, so the
// operations are spread over more than its nominal time.
void DrawOperations(const SimOptions& options, Plan& plan) {
  constexpr FaultKind kOperations[] = {
      FaultKind::kBackup,  FaultKind::kRollback,
      FaultKind::kRestore, FaultKind::kRestore,
      FaultKind::kRevoke,  FaultKind::kWorkerLosesScratch};
  Stream stream(options.seed, "operations");
  Instant at = absl::ZeroDuration();
  for (uint32_t i = 0; i < options.operations; ++i) {
    at += absl::Seconds(1) +
          stream.Between(absl::ZeroDuration(),
                         3 * plan.nominal / options.operations);
    Fault fault = DrawFault(options, plan.faults.size(), at);
    fault.kind = kOperations[i == 0 ? 0 : stream.Below(std::size(kOperations))];
    fault.worker = -1;
    if (fault.kind == FaultKind::kRevoke ||
        fault.kind == FaultKind::kWorkerLosesScratch) {
      fault.worker = static_cast<int>(
          stream.Below(static_cast<uint64_t>(options.workers)));
    }
    plan.faults.push_back(fault);
  }
  std::ranges::stable_sort(plan.faults, {}, &Fault::at);
}

std::string WhoIs(int worker) {
  return worker < 0 ? "coordinator" : WorkerName(worker);
}

}  // namespace

std::optional<Plant> ParsePlant(const std::string& name) {
  if (name == "count-twice") return Plant::kCountTwice;
  if (name == "skip-fsync") return Plant::kSkipFsync;
  if (name == "wrong-weight") return Plant::kWrongWeight;
  if (name == "forget-momentum") return Plant::kForgetMomentum;
  return std::nullopt;
}

const char* MessageName(Message message) {
  switch (message) {
    case Message::kJoin:
      return "join";
    case Message::kWatch:
      return "watch";
    case Message::kBeat:
      return "beat";
    case Message::kResolve:
      return "resolve";
    case Message::kEval:
      return "eval";
    case Message::kLeave:
      return "leave";
    case Message::kBegin:
      return "begin";
    case Message::kWrite:
      return "write";
    case Message::kFinish:
      return "finish";
    case Message::kRead:
      return "read";
  }
  return "?";
}

std::string WorkerName(int worker) {
  return absl::StrFormat("worker-%02d", worker);
}

std::string Stamp(Instant at) {
  const int64_t ms = absl::ToInt64Milliseconds(at);
  return absl::StrFormat("%d:%02d.%03d", ms / 60000, ms / 1000 % 60, ms % 1000);
}

std::string Describe(const Fault& fault) {
  const std::string lasts = absl::FormatDuration(fault.lasts);
  const std::string place =
      fault.power_cut
          ? absl::StrCat("power cut, ", fault.keep, " bytes of a file kept")
          : "killed";
  std::string what;
  switch (fault.kind) {
    case FaultKind::kCoordinatorCrash:
    case FaultKind::kWorkerCrash:
      what = absl::StrCat("ends at change ", fault.n, " of its files, ", place,
                          ", back after ", lasts);
      break;
    case FaultKind::kRottenImage:
      what = absl::StrCat("ends at change ", fault.n,
                          " of its files, its newest image rots, back after ",
                          lasts);
      break;
    case FaultKind::kWorkerLosesScratch:
      what = absl::StrCat("ends and loses its scratch directory, back after ",
                          lasts);
      break;
    case FaultKind::kWorkerLeaves:
      what = absl::StrCat("leaves, back after ", lasts);
      break;
    case FaultKind::kCut:
      what = absl::StrCat("is cut off for ", lasts);
      break;
    case FaultKind::kSlow:
      what =
          absl::StrFormat("is %.1f times slower for %s", fault.factor, lasts);
      break;
    case FaultKind::kDiskFull:
      what = absl::StrCat("has a full disk for ", lasts);
      break;
    case FaultKind::kFailedSync:
      what = absl::StrCat("fsync ", fault.n, " fails");
      break;
    case FaultKind::kFailedWrite:
      what = absl::StrCat("write ", fault.n, " keeps ", fault.keep,
                          " bytes and fails");
      break;
    case FaultKind::kLostRequest:
      what = absl::StrCat("loses a ", MessageName(fault.message), " request");
      break;
    case FaultKind::kLostReply:
      what = absl::StrCat("loses a ", MessageName(fault.message), " reply");
      break;
    case FaultKind::kLateRequest:
      what = absl::StrCat("a ", MessageName(fault.message),
                          " request comes late by ", lasts);
      break;
    case FaultKind::kRepeated:
      what = absl::StrCat("a ", MessageName(fault.message),
                          " request comes again after ", lasts);
      break;
    case FaultKind::kCorrupted:
      what = "a chunk is corrupted on the way";
      break;
    case FaultKind::kPause:
      what = absl::StrCat("is paused for ", lasts);
      break;
    case FaultKind::kDrain:
      what = absl::StrCat("is drained, back after ", lasts);
      break;
    case FaultKind::kBackup:
      what = "is backed up";
      break;
    case FaultKind::kRollback:
      what = absl::StrCat("is rolled back, ", place, ", back after ", lasts);
      break;
    case FaultKind::kRestore:
      what = absl::StrCat("is restored, back after ", lasts);
      break;
    case FaultKind::kLeaderLost:
      what = "loses its machine";
      break;
    case FaultKind::kLeaderPaused:
      what = absl::StrCat("is paused until ", lasts, " after a takeover");
      break;
    case FaultKind::kLeaderCutOff:
      what = absl::StrCat("is cut off from the store until ", lasts,
                          " after a takeover");
      break;
    case FaultKind::kLostJournal:
      what = "finds a part of the journal lost";
      break;
    case FaultKind::kStoreDown:
      what = absl::StrCat("finds the store down for ", lasts);
      break;
    case FaultKind::kStoreThrottles:
      what = absl::StrCat("finds the store throttling for ", lasts);
      break;
    case FaultKind::kLostStoreReply:
      what = "finds a reply of the store lost";
      break;
    case FaultKind::kDamagedSlice:
      what = "finds a slice damaged";
      break;
    case FaultKind::kLostSlice:
      what = "finds a slice of a new version lost";
      break;
    case FaultKind::kLostManifest:
      what = "finds a manifest lost";
      break;
    case FaultKind::kBucketFull:
      what = absl::StrCat("finds the bucket full for ", lasts);
      break;
    case FaultKind::kSlowAggregator:
      what = absl::StrCat("finds an aggregator stalled for twice ", lasts);
      break;
    case FaultKind::kRevoke:
      what =
          fault.n % 3 == 0 ? "is revoked with its pool, if any" : "is revoked";
      break;
  }
  return absl::StrCat(Stamp(fault.at), " ", WhoIs(fault.worker), " ", what);
}

namespace {

void FollowPreset(const PresetRow& row, Plan& plan) {
  Policy& policy = plan.policy;
  policy.step.optimizer =
      row.rule == std::string("nesterov") ? "nesterov" : "heavy_ball";
  policy.step.lr = row.outer_lr;
  policy.step.momentum = row.outer_momentum;
  policy.step.merge = row.merge_rule;
  policy.codec_up = row.up;
  policy.step.down_decay = row.down_decay;
  if (row.down != Codec::kFp32) plan.down = row.down;
  policy.quorum = row.quorum;
  policy.quorum_share = 0;
  policy.grace_share = RunConfig::Sync().grace_share;
  plan.overlap = row.overlap;
  plan.merge = row.merge;
  policy.merge = plan.merge;
}

// With `slow_sync`, leases overlap as they would on a slow link.
void FollowFirstRun(Plan& plan, bool slow_sync) {
  const Policy first = MakePolicy(FirstRun());
  const RunSettings settings = MakeRunSettings(FirstRun(), Layout());
  // Everything is as in the file, apart from the sizes and the data below.
  const Policy drawn = std::exchange(plan.policy, first);
  Policy& policy = plan.policy;
  policy.train_tokens = drawn.train_tokens;
  policy.batch_tokens = drawn.batch_tokens;
  policy.seq_len = drawn.seq_len;
  policy.inner_lr = drawn.inner_lr;
  policy.wait_for = drawn.wait_for;
  policy.interval = policy.interval_start = drawn.interval;
  policy.interval_auto = false;
  policy.eval_every = drawn.eval_every;
  policy.eval_windows = drawn.eval_windows;
  policy.text = false;
  policy.files = nullptr;
  policy.mixture = nullptr;
  // No operator would resume a run that a guard has paused.
  policy.guard_health = false;
  // The stand-in model converges, so its updates repeat or jump in norm.
  policy.screen_replay = false;
  policy.screen_norm = 0;
  if (slow_sync) {
    policy.overlap_auto = false;
    policy.overlap_share = 0.5;
  }
  plan.overlap = first.overlap;
  plan.merge = first.merge;
  plan.mix = static_cast<float>(first.mix);
  plan.down = settings.codec_down;
  plan.error_feedback = settings.error_feedback;
}

// Gives the sites other speeds and links, to which `auto` fits the interval.
void DrawUnequalSites(const SimOptions& options, Plan& plan) {
  Stream stream(options.seed, "unequal sites");
  plan.policy.interval_auto = FirstRun().sync.interval_auto;
  plan.policy.steps_by_speed = stream.Chance(0.7);
  plan.orderly = stream.Chance(0.4) && options.operations == 0;
  for (size_t i = 1; i < plan.factor.size(); ++i) {
    if (stream.Chance(0.4)) plan.factor[i] = 1 + 9 * stream.Uniform();
    if (stream.Chance(0.4)) plan.link[i] = 1 + 19 * stream.Uniform();
  }
}

// Slows all links until an upload takes several quick steps, so that `auto`
// gives the parts turns.
void DrawThinLinks(const SimOptions& options, Plan& plan) {
  Stream stream(options.seed, "thin links");
  if (!stream.Chance(0.5)) return;
  for (double& link : plan.link)
    link = std::max(link, 3 + 5 * stream.Uniform());
}

// In a third of the runs the data is leased: of a few small files, so that
// there are several epochs, some of which not every worker holds. In half of
// those runs, the files are pieces of text.
void DrawFiles(const SimOptions& options, Plan& plan) {
  Stream stream(options.seed, "files");
  plan.files.resize(static_cast<size_t>(options.workers));
  if (!stream.Chance(0.35) && !options.mixture) return;
  if (Stream text(options.seed, "text"); text.Chance(0.5) || options.mixture) {
    plan.text = std::make_shared<SimText>(
        options.seed, text.Chance(0.5) || options.mixture,
        options.faults_per_hour > 0 ? plan.nominal : absl::ZeroDuration(),
        plan.policy);
    return;
  }
  auto files = std::make_shared<std::vector<DataFile>>();
  const uint64_t count = 1 + stream.Below(5);
  for (uint64_t i = 0; i < count; ++i) {
    files->push_back({Sha256(absl::StrCat("file ", i)), 5 + stream.Below(100)});
  }
  for (std::vector<Digest>& held : plan.files) {
    for (const DataFile& file : *files) {
      if (stream.Chance(0.8)) held.push_back(file.digest);
    }
    if (held.empty()) held.push_back(files->front().digest);
  }
  if (count > 1 && stream.Chance(0.5)) {
    DataSource first{0.1 + 0.8 * stream.Chance(0.5), {0}};
    DataSource others{1 - first.weight, {}};
    for (uint32_t i = 1; i < count; ++i) others.files.push_back(i);
    plan.policy.mixture = std::make_shared<const std::vector<DataSource>>(
        std::vector<DataSource>{std::move(first), std::move(others)});
  }
  plan.policy.files = std::move(files);
}

}  // namespace

Plan DrawPlan(const SimOptions& options) {
  Plan plan;
  Stream stream(options.seed, "settings");
  Policy& policy = plan.policy;
  policy.interval = static_cast<uint32_t>(6 + stream.Below(8));
  policy.batch_tokens = 8;
  policy.inner_lr = 0.05;
  policy.grace_share = 0;
  policy.train_tokens = options.rounds * policy.interval * policy.batch_tokens *
                        static_cast<uint64_t>(options.workers);
  policy.wait_for =
      static_cast<uint32_t>(1 + stream.Below(options.workers > 1 ? 2 : 1));
  policy.min_updates = static_cast<uint32_t>(1 + stream.Below(2));
  policy.min_updates =
      std::min(policy.min_updates, static_cast<uint32_t>(options.workers));
  policy.short_round = static_cast<ShortRound>(stream.Below(3));
  policy.late = stream.Chance(0.75) ? LatePolicy::kCarry : LatePolicy::kReject;
  policy.weighting =
      stream.Chance(0.75) ? Weighting::kTokens : Weighting::kUniform;
  policy.codec_up = DrawCodec(stream, Stream(options.seed, "two bits up"));
  policy.step.optimizer = stream.Chance(0.75) ? "nesterov" : "heavy_ball";
  policy.step.lr = 0.7;
  policy.step.momentum = stream.Chance(0.75) ? 0.9 : 0;
  if (stream.Chance(0.5)) {
    policy.eval_every = static_cast<uint32_t>(1 + stream.Below(4));
    policy.eval_windows = kEvalWindows;
  }
  Stream sync(options.seed, "sync");
  if (options.fragments > 1) {
    plan.overlap = static_cast<uint32_t>(sync.Below(3));
    // This overlap exceeds a slow worker's lease.
    if (Stream(options.seed, "long overlap").Chance(0.1))
      plan.overlap = policy.interval - 1;
    plan.merge = sync.Chance(0.5) ? MergeMode::kExact : MergeMode::kSlip;
    // By a merge that keeps nothing the trainer knows what is dropped.
    plan.mix = 0.5;
  }
  policy.merge = plan.merge;
  Stream rounds(options.seed, "rounds");
  if (rounds.Chance(0.3)) {
    if (rounds.Chance(0.5)) {
      policy.quorum_share = 0.3 + 0.6 * rounds.Uniform();
    } else {
      policy.quorum = static_cast<uint32_t>(
          1 + rounds.Below(static_cast<uint64_t>(options.workers)));
    }
    policy.grace_share = 0.5 * rounds.Uniform();
  }
  Stream downlink(options.seed, "down");
  if (downlink.Chance(0.5))
    plan.down = DrawCodec(downlink, Stream(options.seed, "two bits down"));
  policy.steps_by_speed = rounds.Chance(0.3);
  policy.join_probe = true;
  if (rounds.Chance(0.3)) {
    policy.late =
        rounds.Chance(0.5) ? LatePolicy::kNext : LatePolicy::kDiscount;
    policy.discount = 0.5;
  }
  if (options.preset != nullptr) FollowPreset(*options.preset, plan);
  if (options.store) policy.step.merge = "mean";
  // With quick steps and dense faults, many faults strike in the middle of a
  // sync.
  const bool quick =
      options.first_run && Stream(options.seed, "quick").Chance(0.5);
  plan.step = quick ? absl::Milliseconds(100) : absl::Seconds(3);
  const double faults_per_hour = options.faults_per_hour * (quick ? 15 : 1);
  if (stream.Chance(0.5)) policy.deadline = 3 * policy.interval * plan.step;
  plan.checkpoint_every = absl::Seconds(30);
  plan.nominal = static_cast<int64_t>(options.rounds) *
                 (policy.interval * plan.step + absl::Seconds(1));
  for (int i = 0; i < options.workers; ++i) {
    Stream own(options.seed, absl::StrCat("worker ", i));
    plan.factor.push_back(0.9 + 0.2 * own.Uniform());
    // Some come late.
    const bool late = i >= static_cast<int>(policy.wait_for) &&
                      options.faults_per_hour > 0 && own.Chance(0.3);
    plan.start.push_back(late ? own.Uniform() * plan.nominal
                              : own.Uniform() * absl::Seconds(2));
    // Some machines are much slower than the others.
    Stream machine(options.seed, absl::StrCat("machine ", i));
    if (machine.Chance(0.1)) plan.factor.back() *= 2 + 8 * machine.Uniform();
  }
  policy.seq_len = kSeqLen;
  policy.overlap = plan.overlap;
  policy.stagger = !Stream(options.seed, "stagger").Chance(0.25);
  policy.whole_rounds = !policy.stagger && options.fragments > 1 &&
                        Stream(options.seed, "whole rounds").Chance(0.75);
  plan.error_feedback = !IsPlain(policy.codec_up);
  policy.stochastic_rounding = policy.codec_up == Codec::kE3m0;
  if (options.first_run)
    FollowFirstRun(plan, Stream(options.seed, "slow sync").Chance(0.5));
  plan.link.assign(plan.factor.size(), 1);
  if (options.first_run && options.seed % 3 != 1)
    DrawUnequalSites(options, plan);
  if (quick && policy.overlap_auto) DrawThinLinks(options, plan);
  DrawFiles(options, plan);
  Stream times(options.seed, "times");
  // Runs with faults take longer than the nominal time.
  const Instant end = 4 * plan.nominal;
  Instant at = absl::ZeroDuration();
  while (options.faults_per_hour > 0) {
    at += absl::Milliseconds(
        static_cast<int64_t>(1000 * times.Exponential(3600 / faults_per_hour)));
    if (at > end) break;
    plan.faults.push_back(DrawFault(options, plan.faults.size(), at));
    if (!plan.orderly) continue;
    Fault& fault = plan.faults.back();
    fault.kind = plan.faults.size() % 2 == 0 ? FaultKind::kDrain
                                             : FaultKind::kWorkerLeaves;
    fault.worker = std::max(0, fault.worker);
  }
  DrawOperations(options, plan);
  return plan;
}

}  // namespace diloco::sim
