diloco_test(unit store LIBS coordinator_store test_support)
