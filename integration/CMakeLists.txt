# Tests with real processes on loopback. pytest selects and schedules them (pytest.ini); ctest gets the first tier.
add_subdirectory(heap_probe)
add_subdirectory(virtual_clock)
add_custom_target(integration_programs)
add_dependencies(integration_programs outrider faulty_clock faulty_disk heap_probe timekeeper virtual_clock)
add_dependencies(second_tests integration_programs)
add_dependencies(threaded integration_programs)

add_test(NAME integration COMMAND ${CMAKE_SOURCE_DIR}/scripts/lib/pytest integration -n auto -m first
         WORKING_DIRECTORY ${CMAKE_SOURCE_DIR})
set_tests_properties(integration PROPERTIES ENVIRONMENT OUTRIDER_BIN=$<TARGET_FILE:outrider> TIMEOUT 3600 RUN_SERIAL ON)
