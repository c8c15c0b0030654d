diloco_test(unit data LIBS worker_data nlohmann_json::nlohmann_json)
