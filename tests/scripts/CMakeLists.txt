# These tests depend on Debian's own files and tools.
if(NOT EXISTS /usr/bin/dpkg)
  return()
endif()
add_test(NAME apt_mirror COMMAND sh ${CMAKE_CURRENT_SOURCE_DIR}/apt_mirror_test.sh ${CMAKE_SOURCE_DIR}/scripts/lib/apt-mirror)
add_test(NAME setup_refusals COMMAND sh ${CMAKE_CURRENT_SOURCE_DIR}/setup_refusals_test.sh ${CMAKE_SOURCE_DIR}/scripts/setup)
set_tests_properties(apt_mirror setup_refusals PROPERTIES TIMEOUT 60)
