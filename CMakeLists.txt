cmake_minimum_required(VERSION 3.22)
set(CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "RelWithDebInfo is what users run; Debug has assertions")
project(outrider LANGUAGES C CXX)
# project() accepts no suffix such as "-rc.3". scripts/package and scripts/publish read this line.
set(OUTRIDER_VERSION 1.0.0-rc.3)
add_compile_definitions(OUTRIDER_VERSION="${OUTRIDER_VERSION}")

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
option(CMAKE_UNITY_BUILD "Compile many files as one, which takes a fraction of the time" ON)
set(CMAKE_UNITY_BUILD_BATCH_SIZE 40)
# Users run -O2 with symbols. With -O3, g++ 12 reports a false -Wrestrict warning.
set(CMAKE_CXX_FLAGS_RELWITHDEBINFO "-O2 -g1 -DNDEBUG")
set(CMAKE_CXX_FLAGS_DEBUG "-Og -g1 -D_GLIBCXX_ASSERTIONS")

# A newer compiler may have new warnings, and they must not stop a user's build.
option(OUTRIDER_WERROR "Warnings are errors; on by default in CI" $ENV{CI})
option(OUTRIDER_TESTS "Build the tests" ON)
option(OUTRIDER_FUZZ "Build the libFuzzer targets (needs clang)" OFF)
option(OUTRIDER_STATIC "Link everything in: one file that runs anywhere (see scripts/lib/build-program)" OFF)
option(OUTRIDER_PACKAGE "Compile as for a release: all code with -O2, which takes longer" ${OUTRIDER_STATIC})
option(OUTRIDER_POOLS "Use the memory of requests again (base/pool.h); off, AddressSanitizer sees each end" ON)
option(OUTRIDER_COVERAGE "Count how often each line of the product runs (see scripts/coverage)" OFF)
set(OUTRIDER_SANITIZE "" CACHE STRING "Sanitizers, comma separated, as for -fsanitize=")

find_program(CCACHE ccache)
if(CCACHE)
  # Without this sloppiness, ccache stores nothing that uses a precompiled header.
  set(CMAKE_CXX_COMPILER_LAUNCHER env CCACHE_BASEDIR=${CMAKE_SOURCE_DIR} CCACHE_NOHASHDIR=1
                                  CCACHE_SLOPPINESS=pch_defines,time_macros ${CCACHE})
endif()
# Keep the clone's path out of the object files, so that all clones share one compiler cache and fuzzing gives
# the same results everywhere. Coverage builds are the exception: gcov needs the path to find the sources.
if(OUTRIDER_COVERAGE)
  set(CMAKE_CXX_FLAGS_DEBUG "-O0")
  add_compile_options(--coverage -fprofile-update=atomic -fprofile-abs-path
                      [[-fprofile-exclude-files=^/usr/|/tests/|/integration/|generated/]])
  add_link_options(--coverage)
else()
  add_compile_options(-ffile-prefix-map=${CMAKE_SOURCE_DIR}/=)
endif()

add_compile_options(-Wall -Wextra -Wpedantic -Wshadow -Wnon-virtual-dtor -Wold-style-cast
                    -fno-omit-frame-pointer -fstack-protector-strong)
# A plain char is unsigned on arm64. Make it signed, so that parsers behave as they do on x86-64, where they
# are fuzzed.
if(NOT CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
  add_compile_options(-fsigned-char)
endif()
if(OUTRIDER_PACKAGE)
  add_compile_options(-ffunction-sections -fdata-sections)
  add_link_options(-Wl,--gc-sections)
endif()
# Bind all symbols at startup, so that the global offset table can be read-only.
add_link_options(-Wl,-z,relro,-z,now)
if(OUTRIDER_WERROR)
  add_compile_options(-Werror)
endif()
if(NOT OUTRIDER_POOLS)
  add_compile_definitions(OUTRIDER_NO_POOLS)
endif()
if(OUTRIDER_SANITIZE)
  # Build time is scarce in CI, so only loop-heavy code is optimized (outrider_optimised).
  set(CMAKE_CXX_FLAGS_DEBUG "-O0 -g1 -D_GLIBCXX_ASSERTIONS")
  add_compile_options(-fsanitize=${OUTRIDER_SANITIZE} -fno-sanitize-recover=all)
  add_link_options(-fsanitize=${OUTRIDER_SANITIZE})
  if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
    # With sanitizers, g++ 12 reports false positives inside std::function and std::string.
    add_compile_options(-Wno-maybe-uninitialized -Wno-array-bounds -Wno-stringop-overflow -Wno-restrict)
  else()
    # The instrumented programs are huge. lld links them quickly, and -no-pie avoids relocations at startup.
    string(APPEND CMAKE_EXE_LINKER_FLAGS " -fuse-ld=lld -no-pie")
  endif()
endif()
include_directories(${CMAKE_SOURCE_DIR})

include(cmake/libraries.cmake)
include(cmake/layers.cmake)

# One library per layer; tests/layering/layering.py checks their dependencies (see ARCHITECTURE.md).
add_subdirectory(base)
add_subdirectory(config)
add_subdirectory(control)
add_subdirectory(filters)
add_subdirectory(proxy)
add_subdirectory(cli)
add_subdirectory(bench EXCLUDE_FROM_ALL)
include(cmake/package.cmake)
if(OUTRIDER_TESTS)
  enable_testing()
  # Prefer Debian's Python, because it can import python3-pytest (installed by scripts/setup test).
  find_program(PYTHON3 python3 PATHS /usr/bin NO_DEFAULT_PATH)
  find_program(PYTHON3 python3)
  include(cmake/tests.cmake)
  add_subdirectory(tests)
  add_subdirectory(integration)
endif()
