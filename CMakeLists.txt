cmake_minimum_required(VERSION 3.22)
set(CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "RelWithDebInfo is what users run; Debug has assertions")
project(outrider VERSION 0.3.0 LANGUAGES C CXX)
add_compile_definitions(OUTRIDER_VERSION="${PROJECT_VERSION}")

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
option(CMAKE_UNITY_BUILD "Compile many files as one, which takes a fraction of the time" ON)
set(CMAKE_UNITY_BUILD_BATCH_SIZE 40)
# -O3 of g++ 12 raises a false -Wrestrict; -O2 with symbols is what users run.
set(CMAKE_CXX_FLAGS_RELWITHDEBINFO "-O2 -g1 -DNDEBUG")
set(CMAKE_CXX_FLAGS_DEBUG "-Og -g1 -D_GLIBCXX_ASSERTIONS")

# A newer compiler may have new warnings, and they must not stop a user's build.
option(OUTRIDER_WERROR "Warnings are errors; on by default in CI" $ENV{CI})
option(OUTRIDER_TESTS "Build the tests" ON)
option(OUTRIDER_FUZZ "Build the libFuzzer targets (needs clang)" OFF)
option(OUTRIDER_STATIC "Link everything in: one file that runs anywhere (needs Debian 13's archives)" OFF)
option(OUTRIDER_POOLS "Use the memory of requests again (base/pool.h); off, AddressSanitizer sees each end" ON)
set(OUTRIDER_SANITIZE "" CACHE STRING "Sanitizers, comma separated, as for -fsanitize=")

find_program(CCACHE ccache)
if(CCACHE)
  # Without this sloppiness, ccache stores nothing that uses a precompiled header.
  set(CMAKE_CXX_COMPILER_LAUNCHER env CCACHE_BASEDIR=${CMAKE_SOURCE_DIR} CCACHE_NOHASHDIR=1
                                  CCACHE_SLOPPINESS=pch_defines,time_macros ${CCACHE})
endif()
# No object may contain the path of the clone. Then all clones share one compiler cache, and fuzzing finds the same everywhere.
add_compile_options(-ffile-prefix-map=${CMAKE_SOURCE_DIR}/=)

add_compile_options(-Wall -Wextra -Wpedantic -Wshadow -Wnon-virtual-dtor -Wold-style-cast
                    -fno-omit-frame-pointer -fstack-protector-strong)
# All symbols are bound at the start, so that their table can be read-only.
add_link_options(-Wl,-z,relro,-z,now)
if(OUTRIDER_WERROR)
  add_compile_options(-Werror)
endif()
if(NOT OUTRIDER_POOLS)
  add_compile_definitions(OUTRIDER_NO_POOLS)
endif()
if(OUTRIDER_SANITIZE)
  # Build time is scarce in CI, so only loop-heavy code is optimised (outrider_optimised).
  set(CMAKE_CXX_FLAGS_DEBUG "-O0 -g1 -D_GLIBCXX_ASSERTIONS")
  add_compile_options(-fsanitize=${OUTRIDER_SANITIZE} -fno-sanitize-recover=all)
  add_link_options(-fsanitize=${OUTRIDER_SANITIZE})
  if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
    # False alarms of g++ 12 inside std::function and std::string when instrumented.
    add_compile_options(-Wno-maybe-uninitialized -Wno-array-bounds -Wno-stringop-overflow -Wno-restrict)
  else()
    # The instrumented programs are huge. lld links them quickly, and at a fixed address they start without relocations.
    string(APPEND CMAKE_EXE_LINKER_FLAGS " -fuse-ld=lld -no-pie")
  endif()
endif()
include_directories(${CMAKE_SOURCE_DIR})

find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)
find_package(spdlog REQUIRED)
set(OUTRIDER_SPDLOG spdlog::spdlog)
if(OUTRIDER_STATIC)
  set(CMAKE_FIND_LIBRARY_SUFFIXES .a)
  set(Protobuf_USE_STATIC_LIBS ON)
  # Debian has no static libraries of spdlog and fmt, so both are used header-only.
  add_library(spdlog_headers INTERFACE)
  target_compile_definitions(spdlog_headers INTERFACE SPDLOG_FMT_EXTERNAL FMT_HEADER_ONLY)
  set(OUTRIDER_SPDLOG spdlog_headers)
  # This archive's name is not the library's.
  find_library(simdjson_archive simdjson_static REQUIRED)
  file(MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/archives)
  file(CREATE_LINK ${simdjson_archive} ${CMAKE_BINARY_DIR}/archives/libsimdjson.a SYMBOLIC)
  link_directories(${CMAKE_BINARY_DIR}/archives)
  add_link_options(-static -Wl,--gc-sections)
  # CMake does not know that libssl needs libcrypto, and Debian 13's libcrypto needs the other two. So they come last.
  string(APPEND CMAKE_CXX_STANDARD_LIBRARIES " -lcrypto -lzstd -lz")
  add_compile_options(-ffunction-sections -fdata-sections)
  # Debian's libpq does not link statically, so this binary lacks the PostgreSQL store.
  add_compile_definitions(OUTRIDER_NO_POSTGRES)
else()
  pkg_check_modules(PQ REQUIRED IMPORTED_TARGET libpq>=14)  # 14 has the pipeline mode
  set(OUTRIDER_PQ PkgConfig::PQ)
endif()
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv>=1.44)
pkg_check_modules(CARES REQUIRED IMPORTED_TARGET libcares)
pkg_check_modules(XXHASH REQUIRED IMPORTED_TARGET libxxhash)
find_package(ZLIB REQUIRED)
find_package(nlohmann_json 3.9 REQUIRED)
# Since version 22, only protobuf's own CMake package names the libraries that it needs. Debian's 3.21 has none.
find_package(Protobuf CONFIG QUIET)
if(NOT Protobuf_FOUND)
  find_package(Protobuf 3.21 REQUIRED)
endif()
find_package(tomlplusplus 3.3 REQUIRED)

# Older versions of llhttp allow request smuggling. On Debian 12, scripts/setup unpacks a newer one below build/.
unset(LLHTTP_FOUND CACHE)
unset(pkgcfg_lib_LLHTTP_llhttp CACHE)
pkg_check_modules(LLHTTP QUIET IMPORTED_TARGET libllhttp>=9.2)
if(NOT LLHTTP_FOUND)
  list(APPEND CMAKE_PREFIX_PATH ${CMAKE_SOURCE_DIR}/build/llhttp)
  pkg_check_modules(LLHTTP QUIET IMPORTED_TARGET libllhttp>=9.2)
endif()
if(NOT LLHTTP_FOUND)
  message(FATAL_ERROR "llhttp 9.2 or newer is missing: install it, or run scripts/setup")
endif()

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
  # Debian's Python first: it is the one that sees python3-pytest (scripts/setup test).
  find_program(PYTHON3 python3 PATHS /usr/bin NO_DEFAULT_PATH)
  find_program(PYTHON3 python3)
  include(cmake/tests.cmake)
  add_subdirectory(tests)
  add_subdirectory(integration)
endif()
