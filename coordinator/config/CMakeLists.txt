# The run file, for the daemon and for `config check`.
diloco_library(coordinator_config
  PUBLIC common_base common_bucket common_config common_corpus common_data common_hub common_io common_model common_security coordinator_aggregate coordinator_core
  PRIVATE coordinator_store)
set_source_files_properties(default_table.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
