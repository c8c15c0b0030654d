#include "coordinator/start/run_options.h"

#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/model/fragments.h"
#include "common/model/hf_directory.h"
#include "common/model/hf_weights.h"
#include "common/model/initialiser.h"
#include "common/model/named_tensors.h"
#include "common/model/tensor_file.h"
#include "common/model/tokenizer_files.h"
#include "common/model/transformers_model.h"
#include "coordinator/config/defaults.h"
#include "coordinator/config/disk_need.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/stored_defaults.h"

namespace diloco {

absl::StatusOr<CoordinatorOptions> OptionsOfRun(FileSystem* fs,
                                                const RunConfig& config) {
  CoordinatorOptions options;
  options.fs = fs;
  options.run = config.run;
  options.policy = MakePolicy(config);
  ASSIGN_OR_RETURN(options.layout,
                   ModelLayout(config.model, config.sync.fragments));
  options.settings = MakeRunSettings(config, options.layout);
  options.settings_text = SettingsText(config);
  options.settings_digest = SettingsDigest(config);
  for (const ChangeableSetting& setting : ChangeableSettings()) {
    options.changes.changeable[setting.key] = setting.at_once;
    if (config.derived.contains(setting.key))
      options.changes.derived.push_back(setting.key);
  }
  options.changes.defaults = UnrecordedValues();
  if (config.join.expected == 0 && FollowsSites(config, "join.wait_for")) {
    options.changes.rates_for = [config](uint32_t workers) {
      return RatesForWorkers(config, workers);
    };
  }
  options.changes.with =
      [config, layout = options.layout](
          const SettingValues& values) -> absl::StatusOr<SettingsView> {
    ASSIGN_OR_RETURN(const RunConfig changed, ChangeSettings(config, values));
    return SettingsView{0, MakePolicy(changed),
                        MakeRunSettings(changed, layout),
                        SettingsText(changed)};
  };
  options.max_parallel_uploads = static_cast<int>(config.listen.upload_slots);
  options.state_dir = config.state.dir;
  options.image_every = config.state.image_every;
  options.spread_snapshots = config.state.spread;
  options.keep_images = static_cast<int>(config.keep.last);
  options.keep_every = config.keep.every;
  options.keep_in_rounds = config.keep.in_rounds;

  options.keep_free_bytes = config.keep.free_space;
  options.block_bytes = kDiskBlockBytes;
  const ModelConfig model = config.model;
  const Layout layout = options.layout;
  if (model.named_tensors) {
    options.initial_theta =
        [fs, layout, path = config.model_dir, seed = config.seed](
            int64_t first, absl::Span<float> theta) -> absl::Status {
      if (first == 0) RETURN_IF_ERROR(CheckSeedOfInitialFile(fs, path, seed));
      return ReadTensorFileValues(fs, path, layout, theta, first);
    };
  } else if (config.model_dir.empty()) {
    options.initial_theta = [model, layout, seed = config.seed](
                                int64_t first, absl::Span<float> theta) {
      return InitialiseRange(model, layout, seed, first, theta);
    };
  } else {
    options.initial_theta = [fs, model, layout, dir = config.model_dir](
                                int64_t first,
                                absl::Span<float> theta) -> absl::Status {
      if (first == 0) RETURN_IF_ERROR(FetchHubWeights(fs, dir));
      return ReadHfRange(fs, dir, model, layout, first, theta);
    };
  }
  if (config.eval.shard.has_value()) {
    options.eval_content = config.eval.shard->content;
    if (options.eval_content == nullptr)
      options.eval_shard = config.eval.shard->path;
    options.bytes_per_token = config.data.bytes_per_token;
  }
  for (const auto& [name, set] : config.eval.sets) {
    options.eval_set_paths[name] = {
        SavedEvalSet(config.state.dir, name, set.path), set.path};
  }
  for (const std::string& path : ExportFilesOf(fs, config)) {
    options.tokenizer_files.push_back({FlatFileName(path), path});
  }
  options.text = config.data.text;
  options.trained = TrainedAsOf(fs, config);
  options.model_json = ModelJson(config.model);
  return options;
}

}  // namespace diloco
