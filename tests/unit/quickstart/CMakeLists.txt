find_package(Python3 REQUIRED COMPONENTS Interpreter)
add_test(NAME unit_quickstart COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_LIST_DIR}/quickstart_test.py)
set_tests_properties(unit_quickstart PROPERTIES LABELS unit TIMEOUT 1800)
