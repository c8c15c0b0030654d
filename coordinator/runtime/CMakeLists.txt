diloco_library(coordinator_runtime PUBLIC coordinator_history coordinator_remote coordinator_versions common_metrics
  PRIVATE common_corpus common_security)
file(GLOB store_leader CONFIGURE_DEPENDS leader/*.cc)
target_sources(coordinator_runtime PRIVATE ${store_leader})
