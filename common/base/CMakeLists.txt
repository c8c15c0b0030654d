diloco_library(common_base
  PUBLIC absl::status absl::statusor absl::strings absl::str_format absl::time absl::span absl::core_headers Threads::Threads
  PRIVATE absl::synchronization nlohmann_json::nlohmann_json PkgConfig::UTF8PROC
  PRECOMPILED hot)
set_source_files_properties(version.cc PROPERTIES COMPILE_DEFINITIONS DILOCO_VERSION="${PROJECT_VERSION}")
