# These tests depend on Debian's own files and tools.
if(NOT EXISTS /usr/bin/dpkg)
  return()
endif()
add_test(NAME apt_mirror COMMAND sh ${CMAKE_CURRENT_SOURCE_DIR}/apt_mirror_test.sh ${CMAKE_SOURCE_DIR}/scripts/lib/apt-mirror)
add_test(NAME setup_refusals COMMAND sh ${CMAKE_CURRENT_SOURCE_DIR}/setup_refusals_test.sh ${CMAKE_SOURCE_DIR}/scripts/setup)
add_test(NAME container COMMAND sh ${CMAKE_CURRENT_SOURCE_DIR}/container_test.sh ${CMAKE_SOURCE_DIR} ${PROJECT_VERSION})
set_tests_properties(apt_mirror container setup_refusals PROPERTIES TIMEOUT 600)
