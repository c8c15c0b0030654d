diloco_test(component rpc LIBS common_rpc test_support)

# Waits for real pings, which come every 30 s.
add_test(NAME component_rpc_long COMMAND component_rpc "[.long]")
set_tests_properties(component_rpc_long PROPERTIES LABELS long TIMEOUT 1800)
