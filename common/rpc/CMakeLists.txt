diloco_library(common_rpc PUBLIC common_metrics common_security common_transfer
  PRECOMPILED edge)
# gRPC's StatusCode takes whatever number a peer sends.
target_compile_options(common_rpc PRIVATE -fno-sanitize=enum)
# <linux/tcp.h> has newer counters than <netinet/tcp.h>, and conflicts with that header.
set_source_files_properties(tcp_report.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
