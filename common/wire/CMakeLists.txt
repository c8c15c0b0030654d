diloco_library(common_wire PUBLIC common_base common_config common_data common_io common_model common_tensor diloco_proto
  PRIVATE PkgConfig::ZSTD)
