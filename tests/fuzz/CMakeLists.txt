set(targets token_file safetensors hf_config tokenizer tokenizer_json manifest text part_file sparse enrolment
  store_reply aws_profile)
set(libraries diloco_options test_support common_bucket common_data common_model common_security common_tensor worker_tools)

if(NOT DILOCO_FUZZ)
  # A few thousand inputs each, without clang.
  add_executable(fuzz_short short_main.cc)
  target_link_libraries(fuzz_short PRIVATE ${libraries})
  foreach(target ${targets})
    add_library(fuzz_short_${target} OBJECT ${target}_fuzz.cc)
    target_compile_definitions(fuzz_short_${target} PRIVATE LLVMFuzzerTestOneInput=Fuzz_${target})
    target_link_libraries(fuzz_short_${target} PRIVATE ${libraries})
    target_link_libraries(fuzz_short PRIVATE fuzz_short_${target})
  endforeach()
  add_test(NAME fuzz_short COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/run --short $<TARGET_FILE:fuzz_short>)
  set_tests_properties(fuzz_short PROPERTIES LABELS fuzz TIMEOUT 300)
  return()
endif()

# libFuzzer, with clang only (preset fuzz): tests/fuzz/run.
foreach(target ${targets})
  add_executable(fuzz_${target} ${target}_fuzz.cc)
  target_link_libraries(fuzz_${target} PRIVATE ${libraries})
  target_link_options(fuzz_${target} PRIVATE -fsanitize=fuzzer)
endforeach()
