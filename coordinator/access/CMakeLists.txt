diloco_library(coordinator_access PUBLIC common_security common_metrics
  PRIVATE common_config nlohmann_json::nlohmann_json)
