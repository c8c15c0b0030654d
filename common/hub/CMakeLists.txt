diloco_library(common_hub
  PUBLIC common_base common_io
  PRIVATE common_config common_model common_security CURL::libcurl OpenSSL::Crypto nlohmann_json::nlohmann_json)
