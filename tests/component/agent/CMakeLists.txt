diloco_test(component agent LIBS coordinator_offline test_agent test_support)
set_tests_properties(component_agent PROPERTIES COST 100)
