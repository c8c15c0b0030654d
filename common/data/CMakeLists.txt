diloco_library(common_data PUBLIC common_base common_io PRIVATE common_tensor nlohmann_json::nlohmann_json
  PRECOMPILED hot)
# Ids are widened and compared in bulk; -O2 makes no vectors of that here.
set_source_files_properties(token_file.cc PROPERTIES SKIP_PRECOMPILE_HEADERS ON
  COMPILE_OPTIONS "$<$<NOT:$<CONFIG:Debug>>:-O3>")
