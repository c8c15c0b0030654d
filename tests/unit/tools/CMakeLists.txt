diloco_test(unit tools LIBS PkgConfig::ZSTD ZLIB::ZLIB common_flags common_hub worker_tools test_support)
