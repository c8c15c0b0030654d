#include "common/rpc/settings_codec.h"

#include <array>
#include <string>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/model/model_config.h"
#include "common/rpc/message_codec.h"
#include "common/tensor/codec.h"

namespace diloco {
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
constexpr std::array<FragmentPattern, 5> kPatterns = {
    FragmentPattern::kWhole, FragmentPattern::kSequential,
    FragmentPattern::kStrided, FragmentPattern::kBalanced,
    FragmentPattern::kNames};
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

absl::StatusOr<Codec> DecodeCodecName(absl::string_view field,
                                      const std::string& name) {
  absl::StatusOr<Codec> codec = ParseCodec(name);
  if (!codec.ok()) return Unknown(field, name);
  return codec;
}

absl::StatusOr<Fragmentation> DecodeFragments(const v1::RunSettings& in) {
  Fragmentation fragments;
  fragments.count = in.fragments();
  fragments.names.assign(in.fragment_names().begin(),
                         in.fragment_names().end());
  if (fragments.count == 0 || fragments.count > kMaxFragments) {
    return absl::InvalidArgumentError(
        absl::StrCat("run settings from the coordinator have ", fragments.count,
                     " fragments; expected 1 to ", kMaxFragments));
  }
  for (FragmentPattern pattern : kPatterns) {
    if (in.pattern() != FragmentPatternName(pattern)) continue;
    fragments.pattern = pattern;
    return fragments;
  }
  return Unknown("sync.pattern", in.pattern());
}

void EncodeModel(const ModelConfig& model, v1::ModelConfig* out) {
  out->set_layers(static_cast<uint32_t>(model.layers));
  out->set_hidden(static_cast<uint32_t>(model.hidden));
  out->set_heads(static_cast<uint32_t>(model.heads));
  out->set_kv_heads(static_cast<uint32_t>(model.kv_heads));
  out->set_head_dim(static_cast<uint32_t>(model.head_dim));
  out->set_ffn(static_cast<uint32_t>(model.ffn));
  out->set_vocab(static_cast<uint32_t>(model.vocab));
  out->set_tied(model.tied);
  out->set_qk_norm(model.qk_norm);
  out->set_rope_theta(model.rope_theta);
  out->set_rms_norm_eps(model.rms_norm_eps);
  out->set_max_positions(static_cast<uint32_t>(model.max_positions));
  out->set_z_loss(model.z_loss);
  out->set_attention_bias(model.attention_bias);
  const RopeScaling& scaling = model.rope_scaling;
  if (scaling.kind == RopeScaling::Kind::kNone) return;
  v1::RopeScaling* const rope = out->mutable_rope_scaling();
  rope->set_type(RopeScalingName(scaling.kind));
  rope->set_factor(scaling.factor);
  rope->set_low_freq_factor(scaling.low_freq_factor);
  rope->set_high_freq_factor(scaling.high_freq_factor);
  rope->set_original_positions(
      static_cast<uint32_t>(scaling.original_positions));
}

absl::StatusOr<ModelConfig> DecodeModel(const v1::ModelConfig& in) {
  ModelConfig model;
  model.layers = in.layers();
  model.hidden = in.hidden();
  model.heads = in.heads();
  model.kv_heads = in.kv_heads();
  model.head_dim = in.head_dim();
  model.ffn = in.ffn();
  model.vocab = in.vocab();
  model.tied = in.tied();
  model.qk_norm = in.qk_norm();
  model.rope_theta = in.rope_theta();
  model.rms_norm_eps = in.rms_norm_eps();
  model.max_positions = in.max_positions();
  model.z_loss = in.z_loss();
  model.attention_bias = in.attention_bias();
  if (!in.has_rope_scaling()) return model;
  const v1::RopeScaling& rope = in.rope_scaling();
  const auto kind = FindRopeScaling(rope.type());
  if (!kind.has_value()) {
    return Unknown("model.rope_scaling.type", rope.type());
  }
  model.rope_scaling = {.kind = *kind,
                        .factor = rope.factor(),
                        .low_freq_factor = rope.low_freq_factor(),
                        .high_freq_factor = rope.high_freq_factor(),
                        .original_positions = rope.original_positions()};
  return model;
}

void EncodeTrain(const TrainSettings& train, v1::TrainSettings* out) {
  out->set_tokens(train.tokens);
  out->set_batch_tokens(train.batch_tokens);
  out->set_seq_len(train.seq_len);
  out->set_precision(PrecisionName(train.precision));
  out->set_precision_is_default(train.precision_is_default);
  out->set_lr(train.lr);
  out->set_beta1(train.beta1);
  out->set_beta2(train.beta2);
  out->set_eps(train.eps);
  out->set_weight_decay(train.weight_decay);
  out->set_clip(train.clip);
  out->set_coupled_head(train.coupled_head);
  out->set_schedule(NameOf(kShapes, train.schedule));
  out->set_warmup_tokens(train.warmup_tokens);
  out->set_decay_share(train.decay_share);
  out->set_min_lr(train.min_lr);
  out->set_max_skipped_steps(train.max_skipped_steps);
}

absl::StatusOr<TrainSettings> DecodeTrain(const v1::TrainSettings& in) {
  const Precision precision =
      in.precision() == "bf16" ? Precision::kBf16 : Precision::kFp32;
  if (in.precision() != PrecisionName(precision)) {
    return Unknown("train.precision", in.precision());
  }
  TrainSettings train;
  train.tokens = in.tokens();
  train.batch_tokens = in.batch_tokens();
  train.seq_len = in.seq_len();
  train.lr = in.lr();
  train.beta1 = in.beta1();
  train.beta2 = in.beta2();
  train.eps = in.eps();
  train.weight_decay = in.weight_decay();
  train.clip = in.clip();
  train.coupled_head = in.coupled_head();
  ASSIGN_OR_RETURN(train.schedule,
                   ValueOf(kShapes, "train.schedule.shape", in.schedule()));
  train.warmup_tokens = in.warmup_tokens();
  train.decay_share = in.decay_share();
  train.min_lr = in.min_lr();
  train.precision = precision;
  train.precision_is_default = in.precision_is_default();
  train.max_skipped_steps = in.max_skipped_steps();
  if (train.batch_tokens == 0 || train.seq_len == 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("run settings from the coordinator have batch_tokens ",
                     train.batch_tokens, " and seq_len ", train.seq_len,
                     "; both must be positive"));
  }
  return train;
}

}  // namespace

void EncodeRunSettings(const RunSettings& settings, v1::RunSettings* out) {
  out->set_run(settings.run);
  out->set_seed(settings.seed);
  out->set_named_tensors(settings.model.named_tensors != nullptr);
  if (!out->named_tensors()) EncodeModel(settings.model, out->mutable_model());
  EncodeTrain(settings.train, out->mutable_train());
  out->set_fragments(settings.fragments.count);
  out->set_pattern(FragmentPatternName(settings.fragments.pattern));
  for (const std::string& names : settings.fragments.names) {
    out->add_fragment_names(names);
  }
  out->set_flatten(settings.flatten);
  out->set_flatten_by_role(settings.flatten_by_role);
  out->set_unstaggered(!settings.stagger);
  out->set_overlap(settings.overlap);
  out->set_merge(NameOf(kMerges, settings.merge));
  out->set_mix(settings.mix);
  out->set_codec_up(CodecName(settings.codec_up));
  out->set_codec_down(CodecName(settings.codec_down));
  out->set_zstd(settings.zstd);
  out->set_leased_data(settings.leased_data);
  if (settings.document_end >= 0) {
    out->set_document_end(static_cast<uint32_t>(settings.document_end));
  }
  out->set_eval_dtype(TokenFormatName(settings.eval_format));
  out->set_error_feedback(settings.error_feedback);
  out->set_stochastic_rounding(settings.stochastic_rounding);
  out->set_late(NameOf(kLates, settings.late));
  out->set_join_ramp_steps(settings.join_ramp_steps);
  out->set_join_probe(settings.join_probe);
  for (const Digest& tokenizer : settings.tokenizers) {
    out->add_tokenizers(tokenizer.ToBytes());
  }
  out->set_layout_digest(settings.layout_digest.ToBytes());
}

absl::StatusOr<RunSettings> DecodeRunSettings(const v1::RunSettings& in) {
  RunSettings settings;
  settings.run = in.run();
  settings.seed = in.seed();
  if (!in.named_tensors()) {
    ASSIGN_OR_RETURN(settings.model, DecodeModel(in.model()));
    RETURN_IF_ERROR(
        WithContext(ValidateModel(settings.model), "model of the run"));
  }
  ASSIGN_OR_RETURN(settings.train, DecodeTrain(in.train()));
  ASSIGN_OR_RETURN(settings.fragments, DecodeFragments(in));
  settings.flatten = in.flatten();
  settings.flatten_by_role = in.flatten_by_role();
  settings.stagger = !in.unstaggered();
  settings.overlap = in.overlap();
  ASSIGN_OR_RETURN(settings.merge, ValueOf(kMerges, "sync.merge", in.merge()));
  settings.mix = in.mix();
  if (!(settings.mix >= 0 && settings.mix <= 1)) {
    return absl::InvalidArgumentError(
        absl::StrCat("run settings from the coordinator have mix ",
                     settings.mix, "; expected 0 to 1"));
  }
  ASSIGN_OR_RETURN(settings.codec_up,
                   DecodeCodecName("sync.up", in.codec_up()));
  ASSIGN_OR_RETURN(settings.codec_down,
                   DecodeCodecName("sync.down", in.codec_down()));
  settings.zstd = in.zstd();
  settings.leased_data = in.leased_data();
  if (in.has_document_end()) settings.document_end = in.document_end();
  // An older coordinator knows one only.
  if (!in.eval_dtype().empty()) {
    const auto format = ParseTokenFormat(in.eval_dtype());
    if (!format.ok()) return Unknown("eval.dtype", in.eval_dtype());
    settings.eval_format = *format;
  }
  settings.error_feedback = in.error_feedback();
  settings.stochastic_rounding = in.stochastic_rounding();
  ASSIGN_OR_RETURN(settings.late, ValueOf(kLates, "sync.late", in.late()));
  settings.join_ramp_steps = in.join_ramp_steps();
  settings.join_probe = in.join_probe();
  for (const std::string& bytes : in.tokenizers()) {
    ASSIGN_OR_RETURN(const Digest tokenizer,
                     DecodeDigest("tokenizer digest", bytes));
    settings.tokenizers.push_back(tokenizer);
  }
  ASSIGN_OR_RETURN(settings.layout_digest,
                   DecodeDigest("layout digest", in.layout_digest()));
  return settings;
}

}  // namespace diloco
