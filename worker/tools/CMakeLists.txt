# Without LibTorch only what turns text into tokens is built.
set(needs_torch doctor.cc doctor_site.cc eval.cc island_flags.cc local_run.cc sample.cc train_local.cc)
if(DILOCO_BUILD_WORKER_TORCH)
  diloco_library(worker_tools
    PUBLIC common_base common_io common_config common_model worker_data
    PRIVATE worker_config worker_core worker_island nlohmann_json::nlohmann_json
    PRECOMPILED hot)
else()
  diloco_library(worker_tools
    PUBLIC common_base common_io common_config worker_data
    PRIVATE nlohmann_json::nlohmann_json
    EXCLUDE ${needs_torch}
    PRECOMPILED hot)
endif()
if(DILOCO_BUILD_WORKER_TORCH)
  target_link_libraries(worker_tools INTERFACE $<LINK_ONLY:common_rpc>)  # For doctor.
endif()
