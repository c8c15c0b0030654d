diloco_test(unit config LIBS common_config coordinator_config worker_config test_support)
if(DILOCO_SANITIZE)
  # GCC 12 warns of std::regex once it is instrumented.
  target_compile_options(unit_config PRIVATE -Wno-maybe-uninitialized)
endif()
