# Speed claims; built on request, not run by ctest.
add_compile_options(${DILOCO_HOT})
add_executable(bench_fold EXCLUDE_FROM_ALL fold_bench.cc)
target_link_libraries(bench_fold PRIVATE diloco_options coordinator_aggregate)
add_executable(bench_codec EXCLUDE_FROM_ALL codec_bench.cc)
target_link_libraries(bench_codec PRIVATE diloco_options common_tensor)
# Triad and the sums must be vectorised as the kernels are.
set_source_files_properties(fold_bench.cc codec_bench.cc PROPERTIES COMPILE_OPTIONS "-O3")

add_library(bench_fake_run STATIC EXCLUDE_FROM_ALL daemon.cc fake_run.cc)
target_link_libraries(bench_fake_run PRIVATE diloco_options PUBLIC worker_transport common_model common_tensor)
foreach(bench memory blob line restart durability reconnect swarm vm)
  add_executable(bench_${bench} EXCLUDE_FROM_ALL ${bench}_bench.cc)
  target_link_libraries(bench_${bench} PRIVATE diloco_options bench_fake_run)
  # It runs the one beside it.
  add_dependencies(bench_${bench} diloco-coordinator)
endforeach()
target_link_libraries(bench_vm PRIVATE coordinator_config)
add_library(bench_slow_disk MODULE EXCLUDE_FROM_ALL slow_disk.cc)
set_target_properties(bench_slow_disk PROPERTIES LIBRARY_OUTPUT_DIRECTORY ${CMAKE_RUNTIME_OUTPUT_DIRECTORY})
target_link_libraries(bench_line PRIVATE test_support)
# The other stream uses gRPC itself.
target_link_libraries(bench_blob PRIVATE common_rpc)
# They read and write the journal.
foreach(bench restart durability)
  target_link_libraries(bench_${bench} PRIVATE coordinator_store)
endforeach()
target_link_libraries(bench_reconnect PRIVATE worker_runtime)
add_executable(bench_data EXCLUDE_FROM_ALL data_bench.cc)
target_link_libraries(bench_data PRIVATE diloco_options worker_data test_support)
# The server and the readers of served_bench.py.
add_executable(bench_served EXCLUDE_FROM_ALL served_bench.cc)
target_link_libraries(bench_served PRIVATE diloco_options common_corpus PkgConfig::ZSTD)
# The workers of watch_bench.py.
add_executable(bench_watch_fleet EXCLUDE_FROM_ALL watch_fleet.cc)
target_link_libraries(bench_watch_fleet PRIVATE diloco_options bench_fake_run)
if(DILOCO_BUILD_WORKER_TORCH)
  # The workers of utilisation_bench.py.
  add_executable(bench_paced_worker EXCLUDE_FROM_ALL paced_worker.cc)
  target_link_libraries(bench_paced_worker PRIVATE diloco_options worker_daemon worker_train)
  add_executable(bench_topk EXCLUDE_FROM_ALL topk_bench.cc)
  target_link_libraries(bench_topk PRIVATE diloco_options diloco_torch common_tensor)
  target_precompile_headers(bench_topk REUSE_FROM worker_train)
endif()
