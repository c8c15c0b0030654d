diloco_library(common_security PUBLIC common_base common_io PRIVATE OpenSSL::SSL OpenSSL::Crypto)
