diloco_library(worker_update
  PUBLIC common_base common_io common_tensor worker_core
  PRIVATE nlohmann_json::nlohmann_json
  PRECOMPILED hot)
