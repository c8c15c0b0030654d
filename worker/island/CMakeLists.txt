# diloco-bridge links the first library, which needs no LibTorch.
set(with_torch island.cc launcher.cc placement.cc rank_server.cc)
diloco_library(worker_island_sync EXCLUDE ${with_torch}
  PUBLIC worker_sync worker_update nlohmann_json::nlohmann_json
  PRIVATE OpenSSL::Crypto
  PRECOMPILED hot)
if(DILOCO_BUILD_WORKER_TORCH)
  add_library(worker_island STATIC ${with_torch})
  target_link_libraries(worker_island PUBLIC worker_island_sync worker_train PRIVATE diloco_options
    INTERFACE $<LINK_ONLY:common_rpc>)
  target_precompile_headers(worker_island REUSE_FROM precompiled_base)
endif()
