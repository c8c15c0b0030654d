diloco_test(unit tools LIBS PkgConfig::ZSTD ZLIB::ZLIB common_flags common_hub worker_tools
  nlohmann_json::nlohmann_json test_support)
