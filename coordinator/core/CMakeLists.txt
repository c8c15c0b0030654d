# Of common/config only run_settings.h and learning_rate.h are used.
diloco_library(coordinator_core PUBLIC common_base common_data common_io common_model common_tensor
  PRIVATE common_config)
# Small batches keep the rebuild after an edit short.
set_target_properties(coordinator_core PROPERTIES UNITY_BUILD_BATCH_SIZE 8)
