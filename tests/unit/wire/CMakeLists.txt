diloco_test(unit wire LIBS coordinator_service worker_transport)
target_compile_definitions(unit_wire PRIVATE DILOCO_GOLDEN_DIR="${CMAKE_SOURCE_DIR}/tests/golden")
