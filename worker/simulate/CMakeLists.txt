# Torch-free: tests/sim runs on it, too.
diloco_library(worker_simulate
  PUBLIC coordinator_offline coordinator_runtime worker_runtime
  PRIVATE nlohmann_json::nlohmann_json
  EXCLUDE main.cc simulate_command.cc)
if(DILOCO_BUILD_WORKER_TORCH)
  diloco_program(diloco-simulate SOURCES main.cc simulate_command.cc
    LIBS worker_simulate coordinator_run_options worker_tools worker_train nlohmann_json::nlohmann_json)
endif()
