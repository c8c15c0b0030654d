diloco_library(worker_transport PUBLIC common_metrics common_transfer PRIVATE common_rpc
  PRECOMPILED edge)
