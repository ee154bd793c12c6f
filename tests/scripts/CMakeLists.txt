# These tests cover the scripts and not the product, so they are in the second tier. They depend on Debian's
# own files and tools.
if(NOT EXISTS /usr/bin/dpkg)
  return()
endif()
outrider_add_test(apt_mirror second COMMAND sh tests/scripts/apt_mirror_test.sh ${CMAKE_SOURCE_DIR}/scripts/lib/apt-mirror)
outrider_add_test(setup_refusals second COMMAND sh tests/scripts/setup_refusals_test.sh ${CMAKE_SOURCE_DIR}/scripts/setup)
outrider_add_test(container second COMMAND sh tests/scripts/container_test.sh ${CMAKE_SOURCE_DIR} ${OUTRIDER_VERSION})
outrider_add_test(llhttp_source second COMMAND sh tests/scripts/llhttp_test.sh ${CMAKE_SOURCE_DIR})
set_tests_properties(llhttp_source PROPERTIES ENVIRONMENT "CMAKE_GENERATOR=${CMAKE_GENERATOR}")
