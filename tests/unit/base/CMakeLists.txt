diloco_test(unit base LIBS common_base)
# These cases fork and then start a thread, which is safe only in a process that has started none.
add_test(NAME unit_base_forks COMMAND unit_base [forks])
set_tests_properties(unit_base_forks PROPERTIES LABELS unit TIMEOUT 1800)
