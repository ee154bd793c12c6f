# Checks README, ARCHITECTURE and docs/ against the tree and the binary. tests/config checks docs/settings/README.md.
if(PYTHON3)
  add_test(NAME docs COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/docs.py ${CMAKE_SOURCE_DIR} $<TARGET_FILE:outrider>)
  add_test(NAME docs_selftest COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/docs_selftest.py)
  add_test(NAME docs_reference
           COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/reference.py ${CMAKE_SOURCE_DIR} $<TARGET_FILE:outrider>)
  add_test(NAME public_names
           COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/public_names.py ${CMAKE_SOURCE_DIR} $<TARGET_FILE:outrider>)
  add_test(NAME docs_pages_selftest COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/pages_selftest.py)
  set_tests_properties(docs docs_selftest docs_pages_selftest docs_reference public_names
                       PROPERTIES TIMEOUT 600 LABELS release)
else()
  message(STATUS "python3 not found: the documentation's tests are left out (scripts/setup test installs it)")
endif()
