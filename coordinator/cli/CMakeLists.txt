# dilococtl: a library, so that tests can call it, and the program.
diloco_library(coordinator_cli EXCLUDE main.cc
  PUBLIC common_base common_data common_io common_tensor common_model common_rpc coordinator_config coordinator_export coordinator_offline diloco_proto
         coordinator_history coordinator_plan coordinator_web nlohmann_json::nlohmann_json
  PRIVATE common_flags coordinator_access coordinator_run_options
  PRECOMPILED edge)

# What `config init` writes.
set(example_run ${CMAKE_SOURCE_DIR}/deploy/examples/first-run.yaml)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${example_run})
file(READ ${example_run} DILOCO_EXAMPLE_RUN)
configure_file(example_run.cc.in ${CMAKE_CURRENT_BINARY_DIR}/example_run.cc @ONLY)
target_sources(coordinator_cli PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/example_run.cc)

diloco_program(dilococtl SOURCES main.cc LIBS coordinator_cli)
