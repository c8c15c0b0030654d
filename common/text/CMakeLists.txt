find_package(Iconv REQUIRED)  # In a conda environment, it is a library of its own.
diloco_library(common_text
  PUBLIC common_hub common_tokenizer
  PRIVATE nlohmann_json::nlohmann_json yaml-cpp Iconv::Iconv PkgConfig::ZSTD ZLIB::ZLIB ${CMAKE_DL_LIBS}
  PRECOMPILED hot)
add_subdirectory(arrow)
