# Torch-free: tests/sim runs on it, too.
diloco_library(worker_simulate
  PUBLIC coordinator_api coordinator_history coordinator_offline coordinator_runtime worker_runtime
  PRIVATE nlohmann_json::nlohmann_json
  EXCLUDE main.cc simulate_command.cc)
if(DILOCO_BUILD_WORKER_TORCH)
  add_library(simulate_command STATIC simulate_command.cc)
  target_link_libraries(simulate_command PUBLIC worker_simulate
    PRIVATE diloco_options common_flags coordinator_run_options worker_tools worker_train nlohmann_json::nlohmann_json)
  target_precompile_headers(simulate_command REUSE_FROM precompiled_base)
  diloco_program(diloco-simulate SOURCES main.cc LIBS simulate_command)
endif()
