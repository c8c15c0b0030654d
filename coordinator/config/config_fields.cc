#include "coordinator/config/config_fields.h"

#include <limits>
#include <string>
#include <utility>
#include <vector>

#include "coordinator/config/derived.h"
#include "coordinator/config/eval_sets.h"
#include "coordinator/config/presets.h"
#include "coordinator/config/rule_keys.h"
#include "coordinator/config/store_config.h"
#include "coordinator/config/sync_values.h"

namespace diloco {
namespace {

// Beyond these a number is a slip of the pen, not a setting.
constexpr RealBounds kDiscounts = {0, 1000, false};
constexpr RealBounds kPrice = {0, 1e6, false};

// A key that has one legal value in this build.
Value Only(int* sink, std::string word) {
  return Choice<int>(sink, {{std::move(word), 0}});
}

// Neither errors nor `config print` repeat it. CheckNotify checks it.
Value SecretUrl(std::string* target) {
  return {.expected = "a URL",
          .read = [target](const Node& node) -> std::string {
            *target = node.text;
            return node.kind == Node::Kind::kScalar ? "" : "it is no text";
          },
          .print =
              [target] {
                return QuoteText(target->starts_with('$')
                                     ? *target
                                     : "https://hidden.invalid");
              }};
}

void AddSync(FieldTable& table, RunConfig* config) {
  RunConfig::Sync* sync = &config->sync;
  const Change boundary = Change::kBoundary;
  const Change at_once = Change::kAtOnce;
  std::vector<std::pair<std::string, Preset>> presets;
  for (const PresetRow& row : AllPresets()) {
    presets.push_back({row.name, row.preset});
  }
  table.Add({.path = "sync.preset",
             .value = NotYet(Choice<Preset>(&sync->preset, presets),
                             {"async", "eager"}),
             .doc = "Named defaults for `sync` and `outer`. Keys that you set "
                    "override them."});
  table.Add(
      {.path = "sync.transfer",
       .value = Choice<bool>(&sync->fast_transfer,
                             {{"plain", false}, {"fast", true}}),
       .doc = "`fast` sends 4 bits a value each way, and downloads while it "
              "uploads. It sets the defaults of `up`, `down` and `stagger`."});
  table.Add(
      {.path = "sync.fragments",
       .value = Count(&sync->fragments.count, 1u, 100000u),
       .doc = "Number of model fragments that synchronise in turn; at "
              "most the number of tensors, and at most `interval` if "
              "they are staggered. Default: up to 16 with `transfer: fast`."});
  table.Add({.path = "sync.stagger",
             .value = Bool(&sync->stagger),
             .doc = "With `false`, all fragments are due at the same step, so "
                    "that upload, outer step and download overlap. The default "
                    "is then 16 fragments. Default: `false` with "
                    "`transfer: fast`."});
  table.Add({.path = "sync.flatten",
             .value = OrDerived(Bool(&sync->flatten), kFlattenKey, config),
             .doc = "Each worker gives the hidden matrices of its update equal "
                    "singular values. `auto` does so if the run is long enough "
                    "for the model's width, and its optimiser is not Muon. "
                    "Default: `auto` for a new model, otherwise `false`."});
  table.Add(
      {.path = "sync.pattern",
       .value = Choice<FragmentPattern>(
           &sync->fragments.pattern,
           {{"whole", FragmentPattern::kWhole},
            {"sequential", FragmentPattern::kSequential},
            {"strided", FragmentPattern::kStrided},
            {"balanced", FragmentPattern::kBalanced},
            {"ascending", FragmentPattern::kAscending},
            {"buffers_apart", FragmentPattern::kBuffersApart},
            {"names", FragmentPattern::kNames}}),
       .doc = "How tensors are grouped into fragments. `sequential` groups "
              "adjacent layers. `strided` interleaves layers, with a separate "
              "fragment for the embedding, head and final norm. `balanced` "
              "equalises sizes, and `ascending` sorts those fragments with the "
              "largest last. `buffers_apart` equalises sizes, but sends the "
              "buffers as a last fragment in fp32. `names` uses "
              "`fragment_names`. Default: "
              "`whole` for one fragment, `ascending` for the pipelined ones of "
              "`transfer: fast`, otherwise `strided`, or `balanced` "
              "for Python models and with `stagger: false`, or `buffers_apart` "
              "if the model has buffers."});
  table.Add(
      {.path = "sync.fragment_names",
       .value =
           OrNone(TextList(&sync->fragments.names), &sync->fragments.names),
       .doc = "One tensor-name pattern per fragment; the first match wins. `*` "
              "matches anything and `|` separates alternatives."});
  table.Add(
      {.path = "sync.interval",
       .value = IntervalValue(sync),
       .doc = "Inner steps per round (H). `auto` grows until the overlap hides "
              "the sync, and appears as `auto(N)` once it has chosen N.",
       .change = boundary});
  table.Add(
      {.path = "sync.min_interval",
       .value = OrWord(
           Count(&sync->min_interval, 1u, 500u), "auto",
           [sync] { return sync->min_interval == 0; },
           [sync] { sync->min_interval = 0; }),
       .doc =
           "Shortest value of `interval: auto`, which caps the traffic. `auto` "
           "is 25, or 30 from existing weights. A short run may use less. "
           "Default: [a rule](../configuration.md#defaults).",
       .change = boundary});
  table.Add({.path = "sync.interval_first",
             .value = Count(&sync->interval_first, 0u, 1000000u),
             .doc = "Inner steps in each of the first `rounds_first` rounds.",
             .change = boundary});
  table.Add({.path = "sync.rounds_first",
             .value = Count(&sync->rounds_first, 0u, 1000000u),
             .doc = "Number of initial rounds that use `interval_first`.",
             .change = boundary});
  table.Add({.path = "sync.overlap",
             .value = OverlapValue(sync),
             .doc =
                 "Inner steps to train while an update is in flight. `auto` "
                 "follows the measured sync, and a percentage is a fixed share "
                 "of `interval`; both keep the progress of those steps. A "
                 "number must be "
                 "less than `interval`, and the merge overwrites those steps, "
                 "apart from `mix`.",
             .change = boundary});
  table.Add(
      {.path = "sync.merge",
       .value = Choice<MergeMode>(&sync->merge, {{"exact", MergeMode::kExact},
                                                 {"slip", MergeMode::kSlip}}),
       .doc = "When a worker applies a round's result. `exact` waits for it "
              "after `overlap` steps; `slip` applies it at the first step "
              "boundary after it arrives.",
       .change = boundary});
  table.Add({.path = "sync.mix",
             .value = Real(&sync->mix, kShareBounds),
             .doc = "Weight that local parameters keep when a worker applies a "
                    "new global model.",
             .change = boundary});
  table.Add(
      {.path = "sync.quorum",
       .value = OrWord(
           OrPercent(Count(&sync->quorum, 1u, 100000u), &sync->quorum_share,
                     [sync] { sync->quorum = 0; }),
           "all",
           [sync] { return sync->quorum == 0 && sync->quorum_share == 0; },
           [sync] { sync->quorum = sync->quorum_share = 0; }),
       .doc = "Number or percentage of updates that closes a round early, "
              "after the grace period and a last call to slower workers.",
       .change = boundary});
  table.Add(
      {.path = "sync.grace",
       .value = OrPercent(
           Duration(&sync->grace, absl::ZeroDuration(), absl::Hours(24)),
           &sync->grace_share, [sync] { sync->grace = absl::ZeroDuration(); }),
       .doc = "How long to wait for more updates after the quorum: a duration, "
              "or a percentage of the time the quorum took.",
       .change = boundary});
  table.Add(
      {.path = "sync.steps",
       .value = Choice<bool>(&sync->steps_by_speed,
                             {{"equal", false}, {"by_speed", true}}),
       .doc =
           "With `equal`, every worker takes `interval` steps. With "
           "`by_speed`, slower workers take fewer so that all finish together. "
           "Default: `by_speed` on shared data, otherwise `equal`.",
       .change = boundary});
  table.Add(
      {.path = "sync.deadline",
       .value = DurationOrAuto(&sync->deadline, absl::Seconds(1),
                               absl::Hours(24 * 30)),
       .doc = "Time limit for a round. `auto` derives it from the workers' "
              "measured speed. It doubles after each consecutive void round.",
       .change = boundary});
  table.Add({.path = "sync.min_updates",
             .value = Count(&sync->min_updates, 1u, 100000u),
             .doc =
                 "Minimum number of updates needed to close a round. Default: "
                 "`join.wait_for` if sites have their own data, otherwise 1.",
             .change = at_once});
  table.Add(
      {.path = "sync.short_round",
       .value = Choice<ShortRound>(&sync->short_round,
                                   {{"extend", ShortRound::kExtend},
                                    {"fold", ShortRound::kFold},
                                    {"void", ShortRound::kVoid}}),
       .doc = "Action at a deadline with fewer than `min_updates`. `extend` "
              "waits, `fold` aggregates them anyway, and `void` discards them.",
       .change = at_once});
  table.Add(
      {.path = "sync.late",
       .value =
           Choice<LatePolicy>(&sync->late, {{"carry", LatePolicy::kCarry},
                                            {"reject", LatePolicy::kReject},
                                            {"discount", LatePolicy::kDiscount},
                                            {"next", LatePolicy::kNext}}),
       .doc = "Handling of work that misses its round. `carry` continues it on "
              "the new version, `next` counts it in the open round, `discount` "
              "does so with less weight, and `reject` discards it.",
       .change = boundary});
  table.Add({.path = "sync.discount",
             .value = Real(&sync->discount, kDiscounts),
             .doc = "For `late: discount`: an update that is s versions behind "
                    "has its weight divided by 1 + discount * s.",
             .change = boundary});
  table.Add(
      {.path = "sync.weight",
       .value =
           NotYet(Choice<Weighting>(&sync->weighting,
                                    {{"tokens", Weighting::kTokens},
                                     {"uniform", Weighting::kUniform},
                                     {"reported", Weighting::kReported},
                                     {"normalised", Weighting::kNormalised}}),
                  {"share", "tokens2_per_step"}),
       .doc = "Weight updates by their token counts, or equally. `tokens` "
              "counts at most `train.batch_tokens` a step. `reported` trusts "
              "the counts of Python workers without that limit, for sites with "
              "unequal batches. `normalised` keeps [slow "
              "sites](../algorithm.md#unequal-sites) from shortening the outer "
              "step. Default: `normalised` on shared data, otherwise `tokens`.",
       .change = boundary});
  AddMergeRuleFields(table, config);
  std::vector<std::pair<std::string, Codec>> codecs;
  for (Codec codec : kCodecs) codecs.push_back({CodecName(codec), codec});
  Value up = OrWord(
      Choice<Codec>(&sync->up, codecs), "auto",
      [sync] { return sync->up_auto; },
      [sync] {
        sync->up_auto = true;
        sync->up = Codec::kFp16;
      });
  up.read = [sync, read = std::move(up.read)](const Node& node) {
    sync->up_auto = false;
    return read(node);
  };
  table.Add({.path = "sync.up",
             .value = std::move(up),
             .doc = "Codec for uploaded pseudo-gradients. `auto` starts with "
                    "`fp16`, then picks the first of `fp16`, `int8` and `int4` "
                    "whose slowest upload fits in 5% of an interval. Default: "
                    "`int4`, or `fp16` with `transfer: plain`.",
             .change = boundary});
  table.Add({.path = "sync.error_feedback",
             .value = Choice<ErrorFeedback>(&sync->error_feedback,
                                            {{"auto", ErrorFeedback::kAuto},
                                             {"on", ErrorFeedback::kOn},
                                             {"off", ErrorFeedback::kOff}}),
             .doc = "Add each update's quantisation error to the next update. "
                    "This costs workers 4 bytes per parameter. `auto` enables "
                    "it for the `int8` and `topk` codecs.",
             .change = boundary});
  table.Add({.path = "sync.rounding",
             .value = Choice<bool>(&sync->stochastic_rounding,
                                   {{"nearest", false}, {"stochastic", true}}),
             .doc = "Rounding for `int8` and `e3m0`. `stochastic` is unbiased "
                    "but noisier.",
             .change = boundary});
  table.Add(
      {.path = "sync.down",
       .value = Choice<Codec>(&sync->down, codecs),
       .doc = "Codec for the model changes that workers download. A lossy "
              "codec other than `int4` and `int2` costs the coordinator 4 "
              "bytes per parameter for error feedback. Default: `int4`. With "
              "`transfer: plain`, `fp32`, or `fp16` from 100 M parameters."});
  table.Add(
      {.path = "sync.lossless",
       .value = Choice<bool>(&sync->zstd, {{"none", false}, {"zstd", true}}),
       .doc =
           "Lossless compression of transfers. It helps most with `bf16` "
           "and `e3m0`, and hardly at all with `int8`. Unused with a store."});
  AddOuterRuleFields(table, config);
  table.Add(
      {.path = "outer.lr",
       .value =
           OrDerived(Real(&config->outer.lr, kRateBounds), kOuterLrKey, config),
       .doc = "Outer learning rate. The `sparse` preset has 7, because "
              "it has no momentum. `auto` derives it from the run. Default: [a "
              "rule](../configuration.md#defaults).",
       .change = boundary});
  table.Add({.path = "outer.momentum",
             .value = OrDerived(Real(&config->outer.momentum, kDecayBounds),
                                kOuterMomentumKey, config),
             .doc = "Outer momentum; `sgd` has none. `auto` derives it from "
                    "`join.expected` and the number of outer steps. Default: "
                    "[a rule](../configuration.md#defaults).",
             .change = boundary});
  AddOuterSchedule(table, &config->outer.schedule);
}

void AddScreens(FieldTable& table, RunConfig::Screens* screen) {
  table.Add({.path = "screen.norm",
             .value = OrWord(
                 Real(&screen->norm, {1, 1e6, true}), "never",
                 [screen] { return screen->norm == 0; },
                 [screen] { screen->norm = 0; }),
             .doc = "Reject an update whose norm, divided by the sum of its "
                    "learning rates, exceeds this multiple of the median.",
             .change = Change::kAtOnce});
  table.Add(
      {.path = "screen.replay",
       .value = Bool(&screen->replay),
       .doc = "Reject a copy of a recently accepted update from any worker.",
       .change = Change::kAtOnce});
  table.Add(
      {.path = "screen.cosine",
       .value = OrWord(
           Real(&screen->cosine, {-1, 1, true}), "never",
           [screen] { return screen->cosine == kNoCosine; },
           [screen] { screen->cosine = kNoCosine; }),
       .doc =
           "Reject an update whose cosine to the mean direction of the others "
           "is below this value. Needs 4 updates. Use a negative value with "
           "long intervals, where healthy updates are nearly orthogonal.",
       .change = Change::kBoundary});
}

void AddRest(FieldTable& table, RunConfig* config, RunFileExtras* extras,
             const std::string& base) {
  const Change boundary = Change::kBoundary;
  const Change at_once = Change::kAtOnce;
  const Change local = Change::kLocal;
  table.Add({.path = "join.wait_for",
             .value = Count(&config->join.wait_for, 1u, 100000u),
             .doc =
                 "Number of workers needed to open the first round. Default: "
                 "`join.expected` if sites have their own data, otherwise 1."});
  uint32_t* const expected = &config->join.expected;
  table.Add({.path = "join.expected",
             .value = OrWord(
                 Count(expected, 1u, 100000u), "auto",
                 [expected] { return *expected == 0; },
                 [expected] { *expected = 0; }),
             .doc = "Number of workers when all sites are there. Settings are "
                    "derived for it, and the guards allow for those yet to "
                    "come. `auto` is `wait_for`.",
             .change = local});
  table.Add({.path = "join.ramp_steps",
             .value = Count(&config->join.ramp_steps, 0u, 1000000u),
             .doc = "Learning-rate warm-up steps for a worker that joins with "
                    "a fresh optimiser."});
  table.Add({.path = "join.max_workers",
             .value = Count(&config->join.max_workers, 1u, 100000u),
             .doc = "Maximum number of workers in the run at once.",
             .change = at_once});
  table.Add({.path = "join.lease",
             // Workers that are there beat as they were told at their Join:
             // a lease that is set in mid-run must not be shorter than the
             // silence that makes them suspect.
             .value = Duration(&config->join.lease, Policy().suspect_after,
                               absl::Hours(24)),
             .doc = "Time without a heartbeat after which a worker is lost.",
             .change = at_once});
  table.Add(
      {.path = "join.probe",
       .value = Bool(&config->join.probe),
       .doc = "Have each new worker time a few steps and evaluate a validation "
              "slice. It is rejected if its loss is off by more than 1%.",
       .change = at_once});
  table.Add(
      {.path = "eval.shard",
       .value = OrNone(Path(&extras->eval_shard, base), &extras->eval_shard),
       .doc = "Validation shard of up to 64 MiB, which the coordinator sends "
              "to the workers. To replace it, edit the run file and restart "
              "with `--accept`.",
       .change = boundary});
  RunConfig::Eval* eval = &config->eval;
  Value text = TextSpecs(&eval->texts, base);
  text.expected = "a path, or a map with a path and options, or none";
  table.Add(
      {.path = "eval.text",
       .value = text,
       .doc = "Validation text, with the options of `data.text`. The "
              "coordinator tokenizes it once, and sends it to every worker. To "
              "replace it, name another path and restart with `--accept`.",
       .change = local});
  table.Add(EvalSetsField(eval, base));
  table.Add({.path = "eval.dtype",
             .value = Choice<TokenFormat>(&eval->dtype,
                                          {{"uint16", TokenFormat::kUint16},
                                           {"uint32", TokenFormat::kUint32}}),
             .doc = "Token id width, if the shard has no header or manifest.",
             .change = boundary});
  table.Add(
      {.path = "eval.every",
       .value = OrWord(
           Rounds(&eval->every, 1000000), "never",
           [eval] { return eval->every == 0; }, [eval] { eval->every = 0; }),
       .doc = "How often to evaluate the global model, also on private text.",
       .change = at_once});
  table.Add(
      {.path = "eval.tokens",
       .value = OrWord(
           Count(&eval->tokens, 1, kMaxTokens), "all",
           [eval] { return eval->tokens == 0; }, [eval] { eval->tokens = 0; }),
       .doc = "Tokens per evaluation, taken from the start of each shard. "
              "Default: [a rule](../configuration.md#defaults).",
       .change = at_once});
  table.Add(
      {.path = "keep.last",
       .value = Count(&config->keep.last, 2u, 100000u),
       .doc =
           "Number of recent snapshots to keep. Default: 2, or 5 with a store.",
       .change = local});
  table.Add({.path = "keep.every",
             .value = OrRounds(Count(&config->keep.every, 0, 1'000'000'000),
                               &config->keep.in_rounds),
             .doc = "Also keep the model of every Nth round; 0 disables it. A "
                    "plain number counts the versions of each fragment, so 50 "
                    "keeps versions 200, 400 and so on of 4 fragments. A "
                    "change applies to new models only. "
                    "Default: [a rule](../configuration.md#defaults).",
             .change = local});
  table.Add({.path = "keep.free_space",
             .value = Bytes(&config->keep.free_space),
             .doc =
                 "Disk space to leave free. Below it, all recent snapshots "
                 "but two are deleted; if that is not enough, the run waits.",
             .change = local});
  AddExportFields(table, &config->exports, base);
  RunConfig::Guard* guard = &config->guard;
  table.Add({.path = "guard.eval_rise",
             .value = OrWord(
                 Real(&guard->eval_rise, {0, 100, true}), "never",
                 [guard] { return guard->eval_rise == 0; },
                 [guard] { guard->eval_rise = 0; }),
             .doc = "Pause if the evaluation loss rises this far above its "
                    "best value, in nats per token.",
             .change = at_once});
  table.Add({.path = "guard.norm_jump",
             .value = OrWord(
                 Real(&guard->norm_jump, {1, 1e6, true}), "never",
                 [guard] { return guard->norm_jump == 0; },
                 [guard] { guard->norm_jump = 0; }),
             .doc = "Pause if an update's norm is this multiple of the median "
                    "of the last 32.",
             .change = at_once});
  table.Add({.path = "guard.action",
             .value = NotYet(Only(&extras->only, "pause"), {"rollback"}),
             .doc = "Action when a guard trips.",
             .change = at_once});
  table.Add(
      {.path = "guard.health",
       .value =
           Choice<bool>(&guard->health, {{"warn", false}, {"pause", true}}),
       .doc = "What to do when the run is found to diverge or not to advance.",
       .change = at_once});
  table.Add(
      {.path = "notify.url",
       .value = OrNone(SecretUrl(&config->notify_url), &config->notify_url),
       .doc = "Webhook that is told of changes in health, pauses and the end "
              "of the run. May be a variable, such as `$HOOK`.",
       .change = local});
  AddSecurityFields(table, &config->security, base);
  table.Add(
      {.path = "listen.control",
       .value = HostPort(&config->listen.control),
       .doc = "Address that workers and `dilococtl` connect to. The default is "
              "0.0.0.0:7600 unless all `security.hosts` are loopback.",
       .change = local});
  table.Add({.path = "listen.metrics",
             .value = OrNone(MetricsAddress(&config->listen.metrics),
                             &config->listen.metrics),
             .doc = "HTTP address for monitoring and health probes.",
             .change = local});
  table.Add(
      {.path = "listen.upload_slots",
       .value = Count(&config->listen.upload_slots, 1u, 128u),
       .doc = "Uploads received at once; the others wait their turn. Raise it "
              "until the workers' links together fill the coordinator's. "
              "At least four times as many pipelined fragments are admitted. "
              "Unused with a store.",
       .change = local});
  table.Add({.path = "state.dir",
             .value = Path(&config->state.dir, base),
             .doc = "Directory for the journal, snapshots and uploads.",
             .change = local});
  table.Add({.path = "state.image_every",
             .value = Count(&config->state.image_every, 1u, 1000000u),
             .doc = "Most versions between snapshots; fewer if the uploads "
                    "since the last one exceed 50 GB and twice its size. A new "
                    "worker downloads the "
                    "newest snapshot and every change since. Default: [a "
                    "rule](../configuration.md#defaults).",
             .change = local});
  table.Add(
      {.path = "state.spread",
       .value = Bool(&config->state.spread),
       .doc =
           "Spread snapshots and automatic exports over many rounds, so that a "
           "slow disk does not stall the workers. A store run ignores it.",
       .change = local});
  AddStoreFields(table, &config->store, base);
  table.Add({.path = "prices.gpu_hour",
             .value = Real(&config->prices.gpu_hour, kPrice),
             .doc = "Hourly price of one whole worker, in any currency, for "
                    "cost estimates.",
             .change = local});
  table.Add(
      {.path = "prices.egress_gb",
       .value = Real(&config->prices.egress_gb, kPrice),
       .doc =
           "Price per GB (10^9 bytes) that the coordinator or the store sends.",
       .change = local});
}

}  // namespace

FieldTable RunFileTable(RunConfig* config, RunFileExtras* extras,
                        const std::string& base) {
  FieldTable table;
  table.Add({.path = "run.name",
             .value = Name(&config->run),
             .doc = "Name of the run, used in the protocol and in exports.",
             .required = true});
  table.Add(
      {.path = "run.seed",
       .value = Count(&config->seed, 0, std::numeric_limits<uint64_t>::max()),
       .doc = "Seed for the initial weights and the data order. With the "
              "trainer `transformers`, give it to `config init --seed`, which "
              "makes the weights. A Python loop seeds its own."});
  AddModelFields(table, config, base);
  AddDataFields(table, config, extras, base);
  AddTrainFields(table, config);
  AddSync(table, config);
  AddScreens(table, &config->screen);
  AddRest(table, config, extras, base);
  return table;
}

}  // namespace diloco
