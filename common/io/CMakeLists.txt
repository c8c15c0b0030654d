diloco_library(common_io PUBLIC common_base PRIVATE OpenSSL::Crypto PkgConfig::ISAL
  PRECOMPILED hot)
# Unrolled into registers, which -O2 leaves undone.
set_source_files_properties(sha256_lanes.cc PROPERTIES SKIP_PRECOMPILE_HEADERS ON
  COMPILE_OPTIONS "$<$<NOT:$<CONFIG:Debug>>:-O3>")
