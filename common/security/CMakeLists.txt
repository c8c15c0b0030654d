diloco_library(common_security PUBLIC common_base common_io PRIVATE CURL::libcurl OpenSSL::SSL OpenSSL::Crypto)
