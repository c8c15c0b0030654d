# Plain vector code without torch, compiled once for each instruction set.
add_library(worker_train_cpu STATIC simd.cc)
if(CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)
  target_sources(worker_train_cpu PRIVATE simd_avx2.cc simd_avx512.cc)
  set_source_files_properties(simd_avx2.cc PROPERTIES COMPILE_OPTIONS -march=haswell)
  set_source_files_properties(simd_avx512.cc PROPERTIES
    COMPILE_OPTIONS "-march=skylake-avx512;-mprefer-vector-width=512")
endif()
set_target_properties(worker_train_cpu PROPERTIES UNITY_BUILD OFF)
target_compile_options(worker_train_cpu PRIVATE -O3 -ffp-contract=fast -fno-math-errno)
target_link_libraries(worker_train_cpu PRIVATE diloco_options)
