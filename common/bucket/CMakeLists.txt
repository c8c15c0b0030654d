diloco_library(common_bucket
  PUBLIC common_base common_io common_tensor
  PRIVATE common_hub common_security CURL::libcurl OpenSSL::Crypto nlohmann_json::nlohmann_json
          pugixml::pugixml)
