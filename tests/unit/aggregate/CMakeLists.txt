diloco_test(unit aggregate LIBS coordinator_aggregate test_support)

# The golden fold once more with everything numeric compiled at -O0: the same
# bits at every optimisation level.
add_executable(unit_aggregate_o0
  ${CMAKE_CURRENT_SOURCE_DIR}/aggregate/golden_fold_test.cc
  ${CMAKE_SOURCE_DIR}/coordinator/aggregate/fold_kernel.cc
  ${CMAKE_SOURCE_DIR}/coordinator/aggregate/gram.cc
  ${CMAKE_SOURCE_DIR}/coordinator/aggregate/merge_factors.cc
  ${CMAKE_SOURCE_DIR}/common/tensor/codec.cc)
target_compile_options(unit_aggregate_o0 PRIVATE -O0)
target_link_libraries(unit_aggregate_o0 PRIVATE diloco_options catch_main coordinator_aggregate)
add_test(NAME unit_aggregate_o0 COMMAND unit_aggregate_o0)
set_tests_properties(unit_aggregate_o0 PROPERTIES LABELS unit TIMEOUT 1800)
