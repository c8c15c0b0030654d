// What a worker needs of a run, handed out by the coordinator at join. Plain
// values; proto/diloco/v1/model.proto is the wire form (codec in common/rpc).
#ifndef COMMON_CONFIG_RUN_SETTINGS_H_
#define COMMON_CONFIG_RUN_SETTINGS_H_

#include <cstdint>
#include <string>
#include <vector>

#include "common/data/token_format.h"
#include "common/io/digest.h"
#include "common/model/fragments.h"
#include "common/model/inner_optimizers.h"
#include "common/model/model_config.h"
#include "common/tensor/codec.h"

namespace diloco {

// Of the forward and backward passes. Parameters, gradients and the optimiser's
// state are always fp32.
enum class Precision { kFp32, kBf16 };
constexpr const char* PrecisionName(Precision precision) {
  return precision == Precision::kBf16 ? "bf16" : "fp32";
}

enum class ScheduleShape { kWsd, kCosine, kLinear, kConstant };
// What becomes of work whose round has closed. kCarry: the worker takes the new
// version into anchor and local values, trains on and hands it in with what
// follows; kNext, kDiscount: it trains on from its old base and hands it in for
// the round that is open then, with full weight, or with less for each version
// that its base is behind; kReject: it is dropped.
enum class LatePolicy { kCarry, kReject, kDiscount, kNext };
constexpr bool CountsWhenLate(LatePolicy late) {
  return late != LatePolicy::kReject;
}
constexpr bool KeepsOldBase(LatePolicy late) {
  return late == LatePolicy::kDiscount || late == LatePolicy::kNext;
}
// When a worker merges a new global fragment. kExact: `overlap` steps after the
// take, waiting for it if it must; kSlip: at the first step boundary after it
// has arrived.
enum class MergeMode { kExact, kSlip };

struct TrainSettings {
  uint64_t tokens = 0;        // Folded tokens of all workers; the run's end.
  uint64_t batch_tokens = 0;  // Per worker and inner step.
  uint32_t seq_len = 0;
  double lr = 4e-4;
  double beta1 = 0.9;
  double beta2 = 0.95;
  double eps = 1e-8;
  double weight_decay = 0.1;
  double clip = 1.0;          // Global gradient norm; 0: no clipping.
  bool coupled_head = false;  // The output head has one second moment.
  ScheduleShape schedule = ScheduleShape::kWsd;
  uint64_t warmup_tokens = 0;
  double decay_share = 0.2;         // wsd: the last share of the run decays.
  double min_lr = 0.1;              // As a factor of lr.
  uint32_t max_skipped_steps = 10;  // Non-finite in a row before giving up.
  Precision precision = Precision::kFp32;
  bool precision_is_default = false;  // Nobody chose it, so a GPU warns.
  const InnerOptimizer* optimizer = &kDefaultOptimizer;  // It is never null.

  friend bool operator==(const TrainSettings&, const TrainSettings&) = default;
};

// Holds the keys of `sync` that workers get just as the run file has them.
struct SyncSettings {
  Fragmentation fragments;
  bool stagger = true;   // Otherwise all fragments are due at the same step.
  bool flatten = false;  // Updates of hidden matrices are flattened.
  // Python workers recognise those matrices by their role, not by their names,
  // and leave unchanged entries alone. Runs that began without it keep false.
  bool flatten_by_role = false;
  uint32_t overlap = 0;  // tau: inner steps between take and merge.
  MergeMode merge = MergeMode::kExact;
  double mix = 0;     // alpha: share of the local value that a merge keeps.
  bool zstd = false;  // Transfers are compressed where that saves something.
  bool stochastic_rounding = false;  // Of codec_up; else to nearest.
  LatePolicy late = LatePolicy::kCarry;

  friend bool operator==(const SyncSettings&, const SyncSettings&) = default;
};

// Holds what MakeRunSettings collects from the other sections, or derives.
struct GeneralSettings {
  std::string run;
  uint64_t seed = 0;
  ModelConfig model;
  TrainSettings train;
  // The fragments of a sync are reported as one round.
  bool whole_rounds = false;
  Codec codec_up = Codec::kFp16;
  Codec codec_down = Codec::kFp32;
  // What the encoding of an update loses goes into the next one.
  bool error_feedback = false;
  uint32_t join_ramp_steps = 50;
  bool join_probe = false;
  bool leased_data = false;  // The coordinator leases what workers train on.
  // Id that ends a document, none of which sees another then; -1: windows are
  // plain text (Batch::document_end).
  int64_t document_end = -1;
  // Of an evaluation shard without a header.
  TokenFormat eval_format = TokenFormat::kUint16;
  // By which a dataset.json may name the run's tokenizer; none: any.
  std::vector<Digest> tokenizers;
  Digest layout_digest;

  friend bool operator==(const GeneralSettings&,
                         const GeneralSettings&) = default;
};

struct RunSettings : GeneralSettings, SyncSettings {
  Codec UpCodec(uint32_t fragment) const {
    return fragments.CodecOf(fragment, codec_up);
  }
  Codec DownCodec(uint32_t fragment) const {
    return fragments.CodecOf(fragment, codec_down);
  }

  friend bool operator==(const RunSettings&, const RunSettings&) = default;
};

}  // namespace diloco

#endif  // COMMON_CONFIG_RUN_SETTINGS_H_
