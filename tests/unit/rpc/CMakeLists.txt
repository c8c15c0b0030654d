diloco_test(unit rpc LIBS common_rpc coordinator_access worker_transport)
