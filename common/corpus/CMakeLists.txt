diloco_library(common_corpus PUBLIC common_text PRIVATE nlohmann_json::nlohmann_json PkgConfig::ZSTD)
