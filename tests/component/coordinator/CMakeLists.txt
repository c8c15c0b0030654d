diloco_test(component coordinator LIBS coordinator_monitor coordinator_runtime coordinator_offline test_support)
target_sources(component_coordinator PRIVATE ${CMAKE_CURRENT_SOURCE_DIR}/coordinator/test_run.cc)

add_test(NAME component_coordinator_long COMMAND component_coordinator "[.long]")
set_tests_properties(component_coordinator_long PROPERTIES LABELS long TIMEOUT 1800)
