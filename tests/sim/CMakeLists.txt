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

# Adds a test of one seed. Its output must match the regular expressions of SHOWS in their order.
# If a change loses the scenario, find a seed that has it.
# - Write `.` for a semicolon.
# - Prefer lines that occur once. CMake tries every combination of matches before it gives up.
function(diloco_sim_scenario name)
  cmake_parse_arguments(PARSE_ARGV 1 arg "" "" "RUN;SHOWS")
  list(JOIN arg_SHOWS ".*" scenario)
  add_test(NAME sim_${name} COMMAND diloco-sim ${arg_RUN})
  set_tests_properties(sim_${name} PROPERTIES LABELS sim TIMEOUT 3600
    PASS_REGULAR_EXPRESSION "${scenario}.*\n1 runs, 0 broken")
endfunction()

# A worker cannot open the file for an update that it takes during an overlap.
diloco_sim_scenario(unwritable_update RUN --seed 510 --workers 6 --rounds 3 --faults-per-hour 104.2
  --fragments 2 --preset spectral_streaming --log SHOWS "cannot open scratch/update-")

set(first_run --first-run --rounds 4 --faults-per-hour 125)
# A power cut damages parts that were offered. They are encoded again without the overlapped steps,
# so they have the offered digests and count.
diloco_sim_scenario(offered_part_damaged RUN ${first_run} --seed 163 --workers 2
  --log SHOWS "resuming from a checkpoint [^\n]* round=5 window_step=5"
    "is encoded again round=5 [^\n]*update-15.part")
set_tests_properties(sim_offered_part_damaged PROPERTIES
  FAIL_REGULAR_EXPRESSION "is not the one that it offered")

# A drained worker stays for the next round to submit its overlapped steps. A drain_timeout of 1h
# marks the seeds in which each step must count exactly once.
diloco_sim_scenario(overlapped_drain RUN ${first_run} --seed 122 --workers 2 --only 0,1 --log
  SHOWS "worker=worker-00 reason=\"drained\" round=1 window_step=8 drain_timeout=1h"
    "round 1 closed: 2 of 2 updates in"
    "submitting 2 steps of round 2, which has 5 worker=worker-00"
    "worker worker-00 left: drained")
# A worker that is asked to stop does the same.
diloco_sim_scenario(overlapped_stop RUN ${first_run} --seed 66 --workers 2 --only 0,2 --log
  SHOWS "worker=worker-00 reason=\"asked to stop\" round=2 window_step=8 drain_timeout=1h"
    "round 2 closed: 2 of 2 updates in"
    "submitting 2 steps of round 3, which has 5 worker=worker-00"
    "worker worker-00 left: asked to stop")
# A straggler's sync outlasts the next round, so its overlapped steps count in the round after that.
diloco_sim_scenario(overlapped_straggler RUN ${first_run} --seed 14 --workers 2 --only 2 --log
  SHOWS "drain_timeout=1h"
    "round 2 closed: [^\n]* still in their windows: worker-01"
    "synchronised round=1 [^\n]* worker=worker-01"
    "round 2 closed without this worker. its 4 steps are carried on"
    "submitting 4 steps of round 3, [^\n]* worker=worker-01"
    "round 3 closed: 1 of 2 updates in. missing: worker-00")
# After a power cut an update is encoded again, without the two steps that have overlapped it.
diloco_sim_scenario(overlapped_encoded_again RUN ${first_run} --seed 185 --vary --only 0,1
  SHOWS "round_opened round 1: [^\n]* worker-00 4, which fit. overlap"
    "worker-00 ends at change [^\n]* power cut"
    "worker_joined worker-00\n"
    "update_committed worker-00 round 1 32 tokens")
# A full disk carries an overlapped step beyond its lease of 13, and into a later round.
diloco_sim_scenario(overlapped_carried RUN ${first_run} --seed 109 --workers 2 --only 0,1,4 --log
  SHOWS "worker-00 left: cannot write [^\n]*/update-0[^\n]* no space left on device"
    "resuming from a checkpoint [^\n]* round=3 window_step=13"
    "round 3 closed before [^\n]* its 13 steps are carried on"
    "round 4 closed without this worker. its 22 steps are carried on"
    "round 5 closed: 2 of 2 updates in")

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
diloco_sim_scenario(store_deposed RUN --store --seed 9 --workers 6 --rounds 3 --fragments 2
    --preset streaming --faults-per-hour 116.937 --only 0 --log
  SHOWS "worker-05: awaits the validation of fragment 1 round 1\n[^\n]*coordinator is paused until"
    "recovered run=sim round=1 "
    "upload of fragment 1 round 1 interrupted [^\n]* a newer coordinator has taken over"
    "cannot continue[^\n]*another coordinator has taken over")
# Backups, rollbacks, restores, enrolments and revocations.
set(operations --workers 4 --rounds 5 --faults-per-hour 60 --operations 12)
function(diloco_sim_operations name)
  add_test(NAME sim_operations${name} COMMAND diloco-sim ${operations} ${ARGN})
  set_tests_properties(sim_operations${name} PROPERTIES LABELS sim TIMEOUT 3600)
endfunction()
diloco_sim_operations("" --runs 6 --fragments 2 --half-first-run)
diloco_sim_operations(_store --store --runs 4 --fragments 2 --half-first-run)
# The backup is older than the first change of the automatic interval.
diloco_sim_scenario(operations_older_settings
  RUN ${operations} --seed 128387976 --first-run --only 0,7
  SHOWS "backup: OK" "settings_changed" "restore: OK" "serves, epoch 2" "worker_joined")
# A joiner trains under one fragment's lease before it gets a shorter lease of the other fragment.
diloco_sim_scenario(staggered_joiner
  RUN ${operations} --store --seed 4032 --fragments 2 --only none
  SHOWS "worker-00 comes in mid-round, 2 of 7 steps" "worker-00 comes in mid-round, 1 of 3 steps")
# A rollback follows a join whose reply is lost.
diloco_sim_scenario(operations_lost_join
  RUN ${operations} --store --seed 4002 --fragments 2 --preset streaming --only 2,6,7,12 --log
  SHOWS "cannot join yet, retrying worker=worker-00 [^\n]* the connection was reset"
    "the run was rolled back"
    "this join of worker worker-00 was answered before"
    "worker worker-00 joined")
# A paused leader wakes after a rollback, and sends a worker of the new lineage on.
diloco_sim_scenario(operations_woken_leader RUN --store --seed 136 --workers 4 --rounds 5
    --fragments 2 --operations 12 --faults-per-hour 220 --only 3,11,12 --log
  SHOWS "the run was rolled back"
    "upload of [^\n]* a newer coordinator has taken over"
    "cannot continue[^\n]*another coordinator has taken over")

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
