diloco_library(coordinator_offline PUBLIC coordinator_history coordinator_remote coordinator_versions
  PRIVATE common_security coordinator_access)
file(GLOB store_tools CONFIGURE_DEPENDS in_store/*.cc)
target_sources(coordinator_offline PRIVATE ${store_tools})
