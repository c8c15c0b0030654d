diloco_library(common_rpc PUBLIC common_metrics common_security common_transfer
  PRECOMPILED edge)
# gRPC's StatusCode takes whatever number a peer sends.
target_compile_options(common_rpc PRIVATE -fno-sanitize=enum)
