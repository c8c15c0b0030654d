find_package(CLI11 2.1 CONFIG REQUIRED)
diloco_library(common_flags PUBLIC CLI11::CLI11 common_base PRIVATE common_config)
