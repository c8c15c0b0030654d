# The simulation of whole runs (README.md): a library for its tests, and the
# program diloco-sim.
diloco_library(sim PUBLIC coordinator_access coordinator_config coordinator_offline test_agent test_support worker_simulate
  PRIVATE coordinator_cli EXCLUDE main.cc)
diloco_program(diloco-sim SOURCES main.cc LIBS sim)

# Nothing may break in 200 seeds. More by hand: see README.md.
add_test(NAME sim COMMAND diloco-sim --runs 200 --vary --half-first-run --rounds 4 --faults-per-hour 125)
set_tests_properties(sim PROPERTIES LABELS sim TIMEOUT 3600 COST 250)
if(DILOCO_SANITIZE)
  add_test(NAME sim_sanitized COMMAND diloco-sim --runs 50 --vary --half-first-run --rounds 4 --faults-per-hour 125)
  set_tests_properties(sim_sanitized PROPERTIES LABELS sanitized TIMEOUT 1200)
endif()

# A worker cannot open the file for an update that it takes during an overlap.
add_test(NAME sim_unwritable_update COMMAND diloco-sim --seed 510 --workers 6 --rounds 3
  --faults-per-hour 104.2 --fragments 2 --preset spectral_streaming)
set_tests_properties(sim_unwritable_update PROPERTIES LABELS sim TIMEOUT 3600)

# A step that a merge overwrites must not count in the next update.
add_test(NAME sim_overwritten_step COMMAND diloco-sim --seed 64 --workers 3 --rounds 5
  --faults-per-hour 119.4 --first-run)
set_tests_properties(sim_overwritten_step PROPERTIES LABELS sim TIMEOUT 3600)

# Leavers, stragglers and updates that are encoded again must lose no overlapped step.
foreach(seed 33 45 54 107 185 205)
  add_test(NAME sim_overlapped_steps_${seed} COMMAND diloco-sim --seed ${seed} --vary --first-run
    --rounds 4 --faults-per-hour 125)
  set_tests_properties(sim_overlapped_steps_${seed} PROPERTIES LABELS sim TIMEOUT 3600)
endforeach()

# Texts keep their shares while their sources are slow or fail.
set(mixture --mixture --workers 3 --rounds 20 --faults-per-hour 20)
add_test(NAME sim_mixture COMMAND diloco-sim ${mixture} --runs 12 --half-first-run)
set_tests_properties(sim_mixture PROPERTIES LABELS sim TIMEOUT 3600)

# A run in an object store, with takeovers, outages and slow aggregators.
add_test(NAME sim_store COMMAND diloco-sim --store --runs 40 --vary --half-first-run --rounds 3 --faults-per-hour 125)
set_tests_properties(sim_store PROPERTIES LABELS sim TIMEOUT 3600)
# CI runs these costly tests, and a plain tests/run does not.
set_property(TEST sim sim_mixture sim_store APPEND PROPERTY LABELS features)
# A deposed leader wakes while a worker asks about its update's validation.
add_test(NAME sim_store_deposed COMMAND diloco-sim --store --seed 188 --workers 12 --rounds 3
  --faults-per-hour 120 --fragments 2 --preset streaming)
set_tests_properties(sim_store_deposed PROPERTIES LABELS sim TIMEOUT 3600)
# Backups, rollbacks, restores, enrolments and revocations.
set(operations --workers 4 --rounds 5 --faults-per-hour 60 --operations 12)
function(diloco_sim_operations name)
  add_test(NAME sim_operations${name} COMMAND diloco-sim ${operations} ${ARGN})
  set_tests_properties(sim_operations${name} PROPERTIES LABELS sim TIMEOUT 3600)
endfunction()
diloco_sim_operations("" --runs 6 --fragments 2 --half-first-run)
diloco_sim_operations(_store --store --runs 4 --fragments 2 --half-first-run)
# The backup is older than the first change of the automatic interval.
diloco_sim_operations(_older_settings --seed 128387976 --first-run --only 0,7)
# A full disk carries an overlapped step into the last round, which has no overlap.
diloco_sim_operations(_carried_overlap --seed 187913044 --first-run --only 0,1,2,4,7,8,11,13,15)
# A rollback follows a join whose reply is lost, and a paused leader wakes after a rollback.
diloco_sim_operations(_lost_join --store --seed 4002 --fragments 2 --preset streaming --only 2,6,7,12 --log)
diloco_sim_operations(_woken_leader --store --seed 4051 --fragments 2)
# If a change of the simulator or the protocol loses either scenario, find a seed that has it.
set_tests_properties(sim_operations_lost_join PROPERTIES PASS_REGULAR_EXPRESSION
  "this join of worker [^ ]+ was answered before.*\n1 runs, 0 broken")
set_tests_properties(sim_operations_woken_leader PROPERTIES PASS_REGULAR_EXPRESSION
  "is paused until.*rollback: OK.*worker_joined.*the paused leader wakes.*\n1 runs, 0 broken")

function(diloco_sim_long name offset)
  add_test(NAME sim_${name}
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/long_run $<TARGET_FILE:diloco-sim> ${offset} ${ARGN})
  set_tests_properties(sim_${name} PROPERTIES LABELS long TIMEOUT 7200)
endfunction()
diloco_sim_long(presets 0 --runs 800 --vary --preset all --rounds 3 --faults-per-hour 125)
diloco_sim_long(store_presets 0 --store --runs 400 --vary --preset all --rounds 3 --faults-per-hour 125)
diloco_sim_long(mixtures 0 ${mixture} --runs 50)
diloco_sim_long(operations_whole 1000 ${operations} --runs 60)
diloco_sim_long(operations_fragments 2000 ${operations} --runs 40 --fragments 3)
diloco_sim_long(operations_presets 3000 ${operations} --runs 40 --preset all)
diloco_sim_long(operations_store_presets 4000 ${operations} --store --runs 60 --preset all)
