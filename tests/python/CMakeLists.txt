# The short tests share one process, so that torch is imported once.
set(unittest ${Python3_EXECUTABLE} -B -m unittest -v)
set(short_tests equivalence_test run_test failure_test loops_test examples_test
  behind_proxy_test checks_test tensors_test restart_test waiting_test trainer_test coordinator_test
  export_test flatten_test roles_test seek_test resume_test global_model_test left_idle_test
  long_runs_test one_round_test boxes_test layouts_test sites_test doctor_test mapping_test entries_test
  supervision_test package_test buffers_test overlap_test overlapped_steps_test settings_test
  scratch_test train_test mixtures_test step_test permissions_test
  checkpoint_layout_test.Cuts checkpoint_layout_test.Exports)
add_test(NAME python COMMAND ${unittest} ${short_tests})
add_test(NAME python_adapters COMMAND ${unittest} export_test -k adapters)
add_test(NAME python_inductor COMMAND ${unittest} equivalence_test doctor_test -k compiled)
add_test(NAME python_install COMMAND ${unittest} install_test)
add_test(NAME python_sites COMMAND ${unittest} long_sites)
add_test(NAME python_torchrun COMMAND ${unittest} torchrun_test)
add_test(NAME python_families COMMAND ${unittest} families_test balance_test placements_test)
set_tests_properties(python python_adapters python_inductor python_install python_sites
  python_torchrun python_families PROPERTIES
  WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}
  ENVIRONMENT DILOCO_BIN=${CMAKE_RUNTIME_OUTPUT_DIRECTORY})
add_test(NAME python_frameworks_setup COMMAND ${PROJECT_SOURCE_DIR}/tests/setup --frameworks)
add_test(NAME python_frameworks COMMAND ${unittest} frameworks_test)
add_test(NAME python_sft COMMAND ${unittest} sft_test sft_rows_test sft_families_test
  sft_gpus_test)
add_test(NAME python_restarts COMMAND ${unittest} random_restarts_test)
add_test(NAME python_deepspeed COMMAND ${unittest} deepspeed_test)
add_test(NAME python_megatron COMMAND ${unittest} megatron_test)
add_test(NAME python_architectures COMMAND ${unittest} architectures_test
  checkpoint_layout_test.Families)
add_test(NAME python_torchtitan COMMAND ${unittest} torchtitan_test torchtitan_page_test)
set_tests_properties(python_frameworks_setup PROPERTIES LABELS long FIXTURES_SETUP frameworks)
set_tests_properties(python_frameworks python_restarts python_deepspeed python_megatron
  python_architectures python_sft python_torchtitan PROPERTIES
  LABELS long TIMEOUT 3600 FIXTURES_REQUIRED frameworks
  WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}
  ENVIRONMENT
  "DILOCO_BIN=${CMAKE_RUNTIME_OUTPUT_DIRECTORY};PYTHONPATH=${PROJECT_SOURCE_DIR}/.deps/frameworks")
set_tests_properties(python_deepspeed PROPERTIES
  ENVIRONMENT_MODIFICATION PYTHONPATH=path_list_append:${PROJECT_SOURCE_DIR}/.deps/trainers)
set_tests_properties(python_megatron PROPERTIES
  ENVIRONMENT_MODIFICATION PYTHONPATH=path_list_append:${PROJECT_SOURCE_DIR}/.deps/megatron)
set_tests_properties(python_architectures PROPERTIES
  ENVIRONMENT_MODIFICATION PYTHONPATH=set:${PROJECT_SOURCE_DIR}/.deps/vision)
set_tests_properties(python_torchtitan PROPERTIES
  ENVIRONMENT_MODIFICATION PYTHONPATH=path_list_append:${PROJECT_SOURCE_DIR}/.deps/torchtitan)
set_tests_properties(python PROPERTIES LABELS "e2e;features" TIMEOUT 3600 COST 200)
set_tests_properties(python_adapters python_inductor python_install python_sites python_torchrun
  python_families
  PROPERTIES LABELS long TIMEOUT 3600 PROCESSORS 3 ENVIRONMENT_MODIFICATION DILOCO_E2E_LONG=set:1)
# pip compiles on every core.
set_tests_properties(python_install PROPERTIES RUN_SERIAL ON)
