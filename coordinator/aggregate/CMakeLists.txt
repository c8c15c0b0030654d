diloco_library(coordinator_aggregate PUBLIC coordinator_core common_base common_io common_tensor)
# The loops are written to be vectorised, which -O2 does not do here.
# Same bits at every level: the golden fold test compares with -O0.
set_source_files_properties(fold.cc fold_kernel.cc gram.cc PROPERTIES SKIP_PRECOMPILE_HEADERS ON
  COMPILE_OPTIONS "$<$<NOT:$<CONFIG:Debug>>:-O3>")
