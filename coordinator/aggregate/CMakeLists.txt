diloco_library(coordinator_aggregate PUBLIC coordinator_core common_base common_io common_tensor
  PRECOMPILED none)
# The loops are written to be vectorised, which -O2 does not do here. The bits are the same at
# every level, as the golden tests check.
target_compile_options(coordinator_aggregate PRIVATE
  ${DILOCO_VECTORISE} -fno-math-errno -fno-trapping-math)
set_source_files_properties(fold.cc fold_kernel.cc gram.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
