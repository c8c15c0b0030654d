#include "common/wire/settings_codec.h"

#include <array>
#include <string>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/model/model_config.h"
#include "common/model/transformers_model.h"
#include "common/wire/value_fields.h"

namespace diloco {

// The functions below convert the members that stand apart.
DILOCO_FIELDS(RopeScaling, (kind, APART), factor, low_freq_factor,
              high_freq_factor, original_positions);
// Only exports need the sliding positions and the special ids.
DILOCO_FIELDS(ModelConfig, layers, hidden, heads, kv_heads, head_dim, ffn,
              vocab, tied, qk_norm, attention_bias, rope_theta,
              (rope_scaling, APART), rms_norm_eps, max_positions, z_loss,
              (sliding_positions, APART), (bos_ids, APART), (eos_ids, APART),
              (pad_ids, APART), (named_tensors, APART), (transformers, APART));
DILOCO_FIELDS(TrainSettings, tokens, batch_tokens, seq_len, lr, beta1, beta2,
              eps, weight_decay, clip, coupled_head, (schedule, APART),
              warmup_tokens, decay_share, min_lr, max_skipped_steps,
              (precision, APART), precision_is_default, (optimizer, APART));
DILOCO_FIELDS(Fragmentation, (pattern, APART), (count, AS, fragments),
              (names, AS, fragment_names));
DILOCO_FIELDS(SyncSettings, (fragments, FLAT), (stagger, APART), flatten,
              flatten_by_role, overlap, (merge, APART), mix, zstd,
              stochastic_rounding, (late, APART));
DILOCO_FIELDS(GeneralSettings, run, seed, (model, APART), train, whole_rounds,
              codec_up, codec_down, error_feedback, join_ramp_steps, join_probe,
              leased_data, (document_end, APART), (eval_format, APART),
              (tokenizers, CALLED, "tokenizer digest"),
              (layout_digest, CALLED, "layout digest"));

namespace {

// The texts are those of the run file.
constexpr std::array<std::pair<ScheduleShape, const char*>, 4> kShapes = {{
    {ScheduleShape::kWsd, "wsd"},
    {ScheduleShape::kCosine, "cosine"},
    {ScheduleShape::kLinear, "linear"},
    {ScheduleShape::kConstant, "constant"},
}};
constexpr std::array<std::pair<LatePolicy, const char*>, 4> kLates = {{
    {LatePolicy::kCarry, "carry"},
    {LatePolicy::kReject, "reject"},
    {LatePolicy::kDiscount, "discount"},
    {LatePolicy::kNext, "next"},
}};
constexpr std::array<std::pair<MergeMode, const char*>, 2> kMerges = {{
    {MergeMode::kExact, "exact"},
    {MergeMode::kSlip, "slip"},
}};
constexpr std::array<FragmentPattern, 7> kPatterns = {
    FragmentPattern::kWhole,    FragmentPattern::kSequential,
    FragmentPattern::kStrided,  FragmentPattern::kBalanced,
    FragmentPattern::kNames,    FragmentPattern::kBuffersApart,
    FragmentPattern::kAscending};
// More than any model has tensors.
constexpr uint32_t kMaxFragments = 1 << 20;

template <typename Enum, size_t kSize>
const char* NameOf(const std::array<std::pair<Enum, const char*>, kSize>& names,
                   Enum value) {
  for (const auto& [candidate, name] : names) {
    if (candidate == value) return name;
  }
  return "";
}

absl::Status Unknown(absl::string_view field, absl::string_view value) {
  return absl::InvalidArgumentError(
      absl::StrCat("run setting ", field, ": this build does not know \"",
                   absl::CHexEscape(value),
                   "\"; the coordinator is newer, update this program"));
}

template <typename Enum, size_t kSize>
absl::StatusOr<Enum> ValueOf(
    const std::array<std::pair<Enum, const char*>, kSize>& names,
    absl::string_view field, const std::string& text) {
  for (const auto& [value, name] : names) {
    if (text == name) return value;
  }
  return Unknown(field, text);
}

absl::StatusOr<FragmentPattern> DecodePattern(const std::string& name) {
  for (const FragmentPattern pattern : kPatterns) {
    if (name == FragmentPatternName(pattern)) return pattern;
  }
  return Unknown("sync.pattern", name);
}

void EncodeModel(const ModelConfig& model, v1::ModelConfig* out) {
  ToWire(model, out);
  const RopeScaling& scaling = model.rope_scaling;
  if (scaling.kind == RopeScaling::Kind::kNone) return;
  ToWire(scaling, out->mutable_rope_scaling());
  out->mutable_rope_scaling()->set_type(RopeScalingName(scaling.kind));
}

absl::Status DecodeModel(const v1::ModelConfig& in, ModelConfig* model) {
  RETURN_IF_ERROR(FromWire(in, model));
  if (in.has_rope_scaling()) {
    const v1::RopeScaling& rope = in.rope_scaling();
    const auto kind = FindRopeScaling(rope.type());
    if (!kind.has_value())
      return Unknown("model.rope_scaling.type", rope.type());
    model->rope_scaling.kind = *kind;
    RETURN_IF_ERROR(FromWire(rope, &model->rope_scaling));
  }
  return WithContext(ValidateModel(*model), "model of the run");
}

// Decodes the settings that are sent by their names.
absl::Status DecodeNames(const v1::RunSettings& in, RunSettings* to) {
  const std::string& precision = in.train().precision();
  to->train.precision =
      precision == "bf16" ? Precision::kBf16 : Precision::kFp32;
  if (precision != PrecisionName(to->train.precision))
    return Unknown("train.precision", precision);
  if (const std::string& name = in.train().optimizer(); !name.empty()) {
    const InnerOptimizer* const optimizer = FindInnerOptimizer(name);
    if (optimizer == nullptr) return Unknown("train.optimizer.name", name);
    to->train.optimizer = optimizer;
  }
  ASSIGN_OR_RETURN(to->train.schedule, ValueOf(kShapes, "train.schedule.shape",
                                               in.train().schedule()));
  ASSIGN_OR_RETURN(to->fragments.pattern, DecodePattern(in.pattern()));
  ASSIGN_OR_RETURN(to->merge, ValueOf(kMerges, "sync.merge", in.merge()));
  ASSIGN_OR_RETURN(to->late, ValueOf(kLates, "sync.late", in.late()));
  if (!ParseCodec(in.codec_up()).ok()) return Unknown("sync.up", in.codec_up());
  if (!ParseCodec(in.codec_down()).ok())
    return Unknown("sync.down", in.codec_down());
  const auto format = ParseTokenFormat(in.eval_dtype());
  if (!format.ok()) return Unknown("eval.dtype", in.eval_dtype());
  to->eval_format = *format;
  return absl::OkStatus();
}

absl::Status CheckRanges(const RunSettings& settings) {
  const auto wrong = [](const auto&... words) {
    return absl::InvalidArgumentError(
        absl::StrCat("run settings from the coordinator have ", words...));
  };
  const TrainSettings& train = settings.train;
  if (train.batch_tokens == 0 || train.seq_len == 0) {
    return wrong("batch_tokens ", train.batch_tokens, " and seq_len ",
                 train.seq_len, "; both must be positive");
  }
  const uint32_t fragments = settings.fragments.count;
  if (fragments == 0 || fragments > kMaxFragments)
    return wrong(fragments, " fragments; expected 1 to ", kMaxFragments);
  if (!(settings.mix >= 0 && settings.mix <= 1))
    return wrong("mix ", settings.mix, "; expected 0 to 1");
  return absl::OkStatus();
}

}  // namespace

void EncodeRunSettings(const RunSettings& settings, v1::RunSettings* out) {
  ToWire<GeneralSettings>(settings, out);
  ToWire<SyncSettings>(settings, out);
  out->set_named_tensors(settings.model.named_tensors != nullptr);
  if (settings.model.transformers) out->set_trainer(kTransformersTrainer);
  if (!settings.model.HasOwnLoop())
    EncodeModel(settings.model, out->mutable_model());
  out->mutable_train()->set_precision(PrecisionName(settings.train.precision));
  out->mutable_train()->set_schedule(NameOf(kShapes, settings.train.schedule));
  if (settings.train.optimizer != &kDefaultOptimizer)
    out->mutable_train()->set_optimizer(settings.train.optimizer->name);
  out->set_pattern(FragmentPatternName(settings.fragments.pattern));
  out->set_merge(NameOf(kMerges, settings.merge));
  out->set_late(NameOf(kLates, settings.late));
  out->set_eval_dtype(TokenFormatName(settings.eval_format));
  out->set_unstaggered(!settings.stagger);
  if (settings.document_end >= 0) {
    out->set_document_end(static_cast<uint32_t>(settings.document_end));
  }
}

absl::Status FromWire(const v1::RunSettings& from, RunSettings* to) {
  if (!from.named_tensors()) {
    RETURN_IF_ERROR(DecodeModel(from.model(), &to->model));
  } else if (from.trainer() == kTransformersTrainer) {
    RETURN_IF_ERROR(FromWire(from.model(), &to->model));
    to->model.transformers = TransformersModel();
  } else if (!from.trainer().empty()) {
    return Unknown("model.trainer", from.trainer());
  }
  RETURN_IF_ERROR(DecodeNames(from, to));
  RETURN_IF_ERROR(DecodeFields(from, static_cast<GeneralSettings*>(to)));
  RETURN_IF_ERROR(DecodeFields(from, static_cast<SyncSettings*>(to)));
  to->stagger = !from.unstaggered();
  if (from.has_document_end()) to->document_end = from.document_end();
  return CheckRanges(*to);
}

absl::StatusOr<RunSettings> DecodeRunSettings(const v1::RunSettings& in) {
  RunSettings settings;
  RETURN_IF_ERROR(FromWire(in, &settings));
  return settings;
}

}  // namespace diloco
