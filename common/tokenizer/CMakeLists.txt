diloco_library(common_tokenizer
  PUBLIC common_base common_io common_config common_data common_model absl::flat_hash_map
  PRIVATE PkgConfig::PCRE2 PkgConfig::UTF8PROC ${CMAKE_DL_LIBS}
  PRECOMPILED hot)

# A plug-in beside the programs: see sentencepiece/plugin.h.
add_library(diloco_sentencepiece MODULE sentencepiece/plugin.cc)
target_link_libraries(diloco_sentencepiece PRIVATE diloco_options PkgConfig::SENTENCEPIECE)
target_include_directories(diloco_sentencepiece SYSTEM PRIVATE ${SENTENCEPIECE_INCLUDE_DIRS})
set_target_properties(diloco_sentencepiece PROPERTIES
  LIBRARY_OUTPUT_DIRECTORY ${CMAKE_RUNTIME_OUTPUT_DIRECTORY})
add_dependencies(common_tokenizer diloco_sentencepiece)
