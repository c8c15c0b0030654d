diloco_program(diloco-bridge
  SOURCES bridge/client_link.cc bridge/farewell.cc bridge/global_model.cc
    bridge/main.cc bridge/python_replica.cc bridge/rank_watch.cc
    bridge/scratch.cc bridge/site.cc bridge/transformers_replica.cc
    bridge/transformers_site.cc bridge/waves.cc
  LIBS worker_daemon worker_island_sync)
diloco_precompiled(diloco-bridge hot)
# Its copy loops are vectorised, which -O2 does not do here.
target_compile_options(diloco-bridge PRIVATE ${DILOCO_VECTORISE})
target_link_options(diloco-bridge PRIVATE LINKER:--as-needed)
