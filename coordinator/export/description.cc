#include "coordinator/export/description.h"

#include "common/base/status_macros.h"
#include "common/wire/control_fields.h"

namespace diloco {
namespace {

constexpr double kLn2 = 0.693147180559945309417;

}  // namespace

DILOCO_FIELDS(VersionFacts::Worker, name, updates, tokens);
DILOCO_FIELDS(VersionFacts::Point, version, folded_tokens, loss, eval_loss,
              round);
DILOCO_FIELDS(TrainedAs, new_model_context, separators, separator_ids, bos);
DILOCO_FIELDS(LossSummary, start, best, best_version, newest);
DILOCO_FIELDS(VersionFacts, version, (versions, APART), folded_tokens, workers,
              (evaluation, APART), curve, settings, sources, trunk, round,
              warning, losses);

absl::StatusOr<TrainedAs> TrainedAsOf(
    const v1::ExportDescription& description) {
  TrainedAs trained;
  RETURN_IF_ERROR(FromWire(description.trained(), &trained));
  return trained;
}

void EncodeLosses(const LossSummary& losses, v1::LossSummary* out) {
  ToWire(losses, out);
}

void EncodeEval(uint64_t version, const Evaluation& evaluation,
                double bytes_per_token, v1::EvalStatus* out) {
  const auto& [loss, tokens, sets] = evaluation;
  for (const auto& [name, set_loss] : sets) {
    v1::EvalStatus::Set* const set = out->add_sets();
    set->set_name(name);
    set->set_loss(set_loss);
  }
  out->set_version(version);
  out->set_loss(loss);
  if (bytes_per_token > 0) {
    out->set_bits_per_byte(loss / kLn2 / bytes_per_token);
  }
  out->set_tokens(tokens);
}

v1::ExportDescription MakeExportDescription(const ExportedRun& run,
                                            const VersionSource& source) {
  v1::ExportDescription out;
  out.set_run(run.run);
  out.set_model_json(run.model_json);
  out.set_pattern(FragmentPatternName(run.fragments.pattern));
  ToWire(run.fragments.names, out.mutable_fragment_names());
  out.set_layout_digest(run.layout_digest.ToBytes());
  for (size_t f = 0; f < source.files.size(); ++f) {
    v1::FragmentFiles* const to = out.add_fragments();
    to->set_fragment(static_cast<uint32_t>(f));
    to->set_version(source.facts.versions[f]);
    ToWire(source.files[f], to->mutable_files());
  }
  for (const auto& [name, file] : run.tokenizer) {
    v1::NamedFile* const to = out.add_tokenizer();
    to->set_name(name);
    to->mutable_file()->set_kind(v1::FILE_KIND_TOKENIZER);
    to->mutable_file()->set_bytes(file.bytes);
    to->mutable_file()->set_digest(file.digest.ToBytes());
  }
  ToWire(run.trained, out.mutable_trained());
  if (out.trained().ByteSizeLong() == 0) out.clear_trained();
  ToWire(source.facts, &out);
  if (source.facts.evaluation.has_value()) {
    const auto& [version, evaluation] = *source.facts.evaluation;
    EncodeEval(version, evaluation, run.bytes_per_token, out.mutable_eval());
  }
  return out;
}

ExportedRun ExportedRunOf(const Coordinator& coordinator) {
  const CoordinatorOptions& options = coordinator.options();
  return {options.run,
          options.model_json,
          options.settings.fragments,
          options.settings.layout_digest,
          options.bytes_per_token,
          coordinator.tokenizer_files(),
          options.trained};
}

}  // namespace diloco
