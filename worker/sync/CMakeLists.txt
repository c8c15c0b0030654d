diloco_library(worker_sync PUBLIC common_base common_io common_tensor
  PRECOMPILED hot)
# Its loops are vectorised, which -O2 does not do here.
target_compile_options(worker_sync PRIVATE ${DILOCO_VECTORISE})
