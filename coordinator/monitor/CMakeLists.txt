diloco_library(coordinator_monitor PUBLIC coordinator_history coordinator_runtime
  PRIVATE common_hub coordinator_web CURL::libcurl)
