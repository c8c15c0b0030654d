if(DILOCO_BUILD_WORKER_TORCH)
  diloco_test(unit train LIBS test_probe worker_tools worker_train common_model coordinator_aggregate nlohmann_json::nlohmann_json)
endif()
