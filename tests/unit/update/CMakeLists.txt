diloco_test(unit update LIBS worker_sync worker_update test_support)
target_compile_definitions(unit_update PRIVATE DILOCO_GOLDEN_DIR="${CMAKE_SOURCE_DIR}/tests/golden")
