find_package(Python3 REQUIRED COMPONENTS Interpreter)
add_test(NAME docs_links COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/links_test.py)
add_test(NAME docs_names COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/names_test.py)
set_tests_properties(docs_links docs_names PROPERTIES LABELS docs)

if(DILOCO_BUILD_WORKER_TORCH)
  diloco_program(diloco-config-keys SOURCES config_keys.cc LIBS coordinator_config worker_config)
  add_test(NAME docs_reference COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/reference.py --check)
  add_test(NAME docs_results COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/results_test.py)
  set_tests_properties(docs_reference docs_results PROPERTIES LABELS docs TIMEOUT 1800
    ENVIRONMENT DILOCO_BIN=${CMAKE_RUNTIME_OUTPUT_DIRECTORY})
endif()
