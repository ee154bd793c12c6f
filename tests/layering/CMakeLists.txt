# scripts/setup installs Python for the tests; a plain scripts/build does not need it.
if(PYTHON3)
  add_test(NAME layering COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/layering.py ${CMAKE_SOURCE_DIR})
  add_test(NAME layering_selftest COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/layering_selftest.py)
  set_tests_properties(layering layering_selftest PROPERTIES TIMEOUT 600)
else()
  message(STATUS "python3 not found: the layering tests are left out (scripts/setup test installs it)")
endif()
