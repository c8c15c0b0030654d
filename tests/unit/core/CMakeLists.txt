diloco_test(unit core LIBS coordinator_core worker_core)
set_target_properties(unit_core PROPERTIES UNITY_BUILD_BATCH_SIZE 4)
