# Each NAME_fuzz.cc is a target. seeds.py must have a function NAME for it.
file(GLOB targets RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *_fuzz.cc)
list(TRANSFORM targets REPLACE "_fuzz\\.cc$" "")

# This file is all that the targets need of dilococtl, whose library takes long to build.
add_library(fuzz_tensorboard STATIC ${CMAKE_SOURCE_DIR}/coordinator/cli/tensorboard.cc)
target_link_libraries(fuzz_tensorboard PRIVATE diloco_options common_io diloco_proto)

set(libraries diloco_options test_support fuzz_tensorboard
  common_bucket common_data common_hub common_model common_security common_tensor common_wire
  coordinator_access coordinator_api coordinator_config coordinator_history coordinator_offline
  worker_config worker_tools worker_transport worker_update)

if(NOT DILOCO_FUZZ)
  # This program tries fixed mutations, and needs no clang. It finds a target by its symbol.
  add_executable(fuzz_short short_main.cc)
  target_link_libraries(fuzz_short PRIVATE ${libraries} ${CMAKE_DL_LIBS})
  foreach(target ${targets})
    add_library(fuzz_short_${target} OBJECT ${target}_fuzz.cc)
    target_compile_definitions(fuzz_short_${target} PRIVATE LLVMFuzzerTestOneInput=Fuzz_${target})
    target_precompile_headers(fuzz_short_${target} REUSE_FROM precompiled_base)
    target_link_libraries(fuzz_short_${target} PRIVATE ${libraries})
    target_link_libraries(fuzz_short PRIVATE fuzz_short_${target})
    target_link_options(fuzz_short PRIVATE LINKER:--export-dynamic-symbol=Fuzz_${target})
  endforeach()
  add_test(NAME fuzz_short COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/run --short $<TARGET_FILE:fuzz_short>)
  set_tests_properties(fuzz_short PROPERTIES LABELS fuzz TIMEOUT 1800)
  return()
endif()

# libFuzzer, with clang only (preset fuzz): tests/fuzz/run.
foreach(target ${targets})
  diloco_program(fuzz_${target} SOURCES ${target}_fuzz.cc LIBS ${libraries})
  target_link_options(fuzz_${target} PRIVATE -fsanitize=fuzzer)
endforeach()
