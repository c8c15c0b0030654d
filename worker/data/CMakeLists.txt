diloco_library(worker_data
  PUBLIC common_base common_io common_config common_data common_corpus
  PRECOMPILED hot)
