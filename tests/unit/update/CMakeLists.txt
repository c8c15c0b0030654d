diloco_test(unit update LIBS worker_sync worker_update test_support)
