diloco_test(unit sim LIBS sim)
add_test(NAME unit_sim_long COMMAND unit_sim "[.long]")
set_tests_properties(unit_sim_long PROPERTIES LABELS long TIMEOUT 3600)
