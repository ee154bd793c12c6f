# The three tiers of tests:
#
#   tier      built by             run by
#   first     the default target   ctest
#   second    second_tests         ctest -C all -L second
#   nightly   all_tests            ctest -C all -L nightly
#
# A first-tier test must not need privileges or etcd, and must pass even if the machine stalls for a second.
# The `release` label excludes a test from sanitizer runs. ThreadSanitizer runs the tests that have the
# `threads` label (target `threaded`).
include(GoogleTest)
add_custom_target(all_tests)
add_custom_target(second_tests)
add_custom_target(threaded)
add_custom_target(unit_tests)
add_dependencies(all_tests second_tests)
add_dependencies(second_tests unit_tests)

# outrider_add_test(NAME [LABEL…] COMMAND …): a test with neither the label `second` nor `nightly` is in the
# first tier. Tests run in the top directory, and name their input files relative to it. The time limit only
# detects a hang.
function(outrider_add_test name)
  cmake_parse_arguments(PARSE_ARGV 1 ENTRY "" "" "COMMAND")
  set(labels ${ENTRY_UNPARSED_ARGUMENTS})
  set(only)
  set(seconds 600)
  if("second" IN_LIST labels OR "nightly" IN_LIST labels)
    set(only CONFIGURATIONS all)
    set(seconds 1800)
  endif()
  add_test(NAME ${name} ${only} COMMAND ${ENTRY_COMMAND} WORKING_DIRECTORY ${CMAKE_SOURCE_DIR})
  # GoogleTest succeeds if its filter matches nothing, for example after a test was renamed.
  set_tests_properties(${name} PROPERTIES LABELS "${labels}" TIMEOUT ${seconds}
                                          FAIL_REGULAR_EXPRESSION "Running 0 tests from")
endfunction()

# outrider_test(NAME [THREADS] LINKS… [SECOND PATTERN…] [LONG PATTERN…]): one GoogleTest program of every
# *_test.cc in this directory, and in its subdirectories that have no CMakeLists.txt. The patterns are those
# of --gtest_filter.
#
#   THREADS   The code runs on more than one thread.
#   SECOND    These tests race a real timer, or start etcd. They are NAME.second, in the second tier.
#   LONG      These tests use a lot of CPU time. Under a sanitizer they are NAME.long, which is nightly.
function(outrider_test name)
  cmake_parse_arguments(PARSE_ARGV 1 TEST "THREADS" "" "SECOND;LONG")
  outrider_sources(sources *_test.cc)
  add_executable(${name} ${sources})
  add_dependencies(unit_tests ${name})
  # The code under test is optimized, but the tests are not. That nearly halves their compile time.
  target_compile_options(${name} PRIVATE -O0)
  outrider_compile_as(${name} test)
  target_link_libraries(${name} PRIVATE ${TEST_UNPARSED_ARGUMENTS} GTest::gtest GTest::gtest_main GTest::gmock)
  # The linker keeps the first copy of each inline function. These objects come first, so that the code under
  # test calls its own optimized copies, as it does in the program.
  foreach(layer IN LISTS TEST_UNPARSED_ARGUMENTS)
    if(TARGET ${layer}_hot)
      target_sources(${name} PRIVATE $<TARGET_OBJECTS:${layer}_hot>)
    endif()
  endforeach()
  set(labels)
  if(TEST_THREADS)
    set(labels threads)
    add_dependencies(threaded ${name})
  endif()
  list(JOIN TEST_SECOND : second)
  list(JOIN TEST_LONG : long)
  if(second)
    outrider_add_test(${name}.second second ${labels} COMMAND ${name} --gtest_filter=${second})
  endif()
  if(NOT OUTRIDER_SANITIZE AND NOT OUTRIDER_COVERAGE AND NOT OUTRIDER_PACKAGE)
    gtest_discover_tests(${name} TEST_FILTER "-${second}" DISCOVERY_TIMEOUT 60 WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}
                         PROPERTIES TIMEOUT 600)
    return()
  endif()
  # Starting a process is expensive under a sanitizer, with coverage, or in the emulator of a package build,
  # so a single process runs all tests.
  outrider_add_test(${name} ${labels} COMMAND ${name} --gtest_filter=-${second}:${long})
  if(long)
    outrider_add_test(${name}.long nightly ${labels} COMMAND ${name} --gtest_filter=${long}-${second})
  endif()
endfunction()
