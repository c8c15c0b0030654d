diloco_test(component service LIBS coordinator_service worker_transport common_rpc test_support)
# Its transfers measure real links, so few tests may run beside it.
set_tests_properties(component_service PROPERTIES PROCESSORS 4 COST 300)
# A slow upload.
add_test(NAME component_service_long COMMAND component_service "[.long]")
set_tests_properties(component_service_long PROPERTIES LABELS long TIMEOUT 1800)
target_sources(component_service PRIVATE ${CMAKE_CURRENT_SOURCE_DIR}/service/fake_coordinator.cc)
