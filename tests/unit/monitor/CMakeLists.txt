diloco_test(unit monitor LIBS coordinator_monitor)
