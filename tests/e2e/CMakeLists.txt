# Real programs, real text: each *_test.py is one test. They run side by side,
# with one thread a process. 77: nothing in it could run here.
find_package(Python3 REQUIRED COMPONENTS Interpreter)
if(DILOCO_SANITIZE)
  # A sanitized coordinator among the release preset's programs.
  add_test(NAME chaos_sanitized COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/chaos_test.py)
  set_tests_properties(chaos_sanitized PROPERTIES LABELS sanitized TIMEOUT 3600 PROCESSORS 4
    ENVIRONMENT "DILOCO_BIN=${CMAKE_SOURCE_DIR}/build/release/bin;DILOCO_COORDINATOR_BIN=$<TARGET_FILE:diloco-coordinator>")
  return()
endif()

# diloco_long(NAME FILE [PROPERTY VALUE ...]): a test of tests/run --all. It takes
# two of a core's three slots in the queue.
function(diloco_long name test)
  add_test(NAME ${name} COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/${test})
  set_tests_properties(${name} PROPERTIES LABELS long TIMEOUT 7200 PROCESSORS 2 COST 400 SKIP_RETURN_CODE 77
    ENVIRONMENT "DILOCO_BIN=${CMAKE_RUNTIME_OUTPUT_DIRECTORY};DILOCO_E2E_LONG=1" ${ARGN})
endfunction()

# Registers the cases that differ in a file's long form. long_form.py chooses
# them, and has the same two patterns.
function(diloco_long_forms name test)
  file(READ ${test} source)
  if(source MATCHES "harness[.](long|LONG)|DILOCO_E2E_LONG")
    diloco_long(${name}_long ${test} ENVIRONMENT_MODIFICATION DILOCO_E2E_CASES=set:long ${ARGN})
  endif()
  if(source MATCHES "harness[.]alone")
    diloco_long(${name}_alone ${test} ENVIRONMENT_MODIFICATION DILOCO_E2E_CASES=set:alone RUN_SERIAL ON)
  endif()
endfunction()

file(GLOB tests RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *_test.py)
foreach(test IN LISTS tests)
  string(REPLACE "_test.py" "" name ${test})
  add_test(NAME e2e_${name} COMMAND ${Python3_EXECUTABLE} ${CMAKE_CURRENT_SOURCE_DIR}/${test})
  set_tests_properties(e2e_${name} PROPERTIES LABELS e2e TIMEOUT 3600 COST 50 SKIP_RETURN_CODE 77
    ENVIRONMENT "DILOCO_BIN=${CMAKE_RUNTIME_OUTPUT_DIRECTORY};OMP_NUM_THREADS=1")
  diloco_long_forms(e2e_${name} ${test})
endforeach()
# These test what surrounds the engine. CI runs them after the default tests.
set(features
  columns export kept hub hub_datasets hugging_face inputs tables token_checks token_formats tokenizer
  experiments island muon outer_rules papers queues recipes simulate spectral stages schedule
  mixture overlap overlapped_steps stop_without_workers text text_reading text_sources
  store store_access store_age store_bench store_faults store_google store_profiles store_standby
  store_tools enrolment pretraining sampling trained_as transformers two_trainers
  http_proxy routed routed_recovery slow_line
  defaults first_day slips site_losses fleets follow monitoring monitoring_files vm)
# These are the engine's costliest tests, which would double the time of tests/run.
list(APPEND features bad_state chaos crash leased light_recovery pipeline quickstart security sites upgrade)
list(TRANSFORM features PREPEND e2e_)
set_property(TEST ${features} APPEND PROPERTY LABELS features)
# ctest starts the highest COST first, so that no slow test ends the run alone.
set_tests_properties(e2e_hugging_face e2e_leased e2e_quickstart e2e_stop e2e_store_faults
  PROPERTIES COST 200)
# These wait for their links, not for a core, and start first because they take longest.
set_tests_properties(e2e_routed_long e2e_routed_recovery_long e2e_slow_line_long e2e_http_proxy_long
  PROPERTIES PROCESSORS 1 COST 1000)

# deploy/setup of this machine, which tests/run has just run.
add_test(NAME setup_again COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/setup_again.py)
set_tests_properties(setup_again PROPERTIES LABELS long TIMEOUT 600 RUN_SERIAL ON)
