diloco_test(unit tensor LIBS common_tensor test_support nlohmann_json::nlohmann_json)

# The golden bits once more with the kernels compiled at -O0.
file(GLOB codecs CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/common/tensor/codec/*.cc)
add_executable(unit_tensor_o0
  ${CMAKE_CURRENT_SOURCE_DIR}/tensor/golden_codec_test.cc
  ${CMAKE_SOURCE_DIR}/common/tensor/codec.cc
  ${codecs})
target_compile_options(unit_tensor_o0 PRIVATE -O0)
target_link_libraries(unit_tensor_o0 PRIVATE diloco_options catch_main common_tensor)
add_test(NAME unit_tensor_o0 COMMAND unit_tensor_o0)
set_tests_properties(unit_tensor_o0 PROPERTIES LABELS unit TIMEOUT 1800)
