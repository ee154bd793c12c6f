# Checks the compiler and finds all libraries. A single error lists everything that is missing.
# docs/install.md documents the same requirements.
include(CheckCXXSymbolExists)
find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)
include(${CMAKE_CURRENT_LIST_DIR}/llhttp.cmake)
execute_process(COMMAND ${CMAKE_SOURCE_DIR}/scripts/setup supported
                OUTPUT_VARIABLE known_system OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
set(missing)

# need_module(TARGET MODULE LEAST_VERSION): asks pkg-config, and defines PkgConfig::TARGET.
macro(need_module target module version)
  pkg_check_modules(${target} QUIET IMPORTED_TARGET ${module}>=${version})
  if(NOT ${target}_FOUND)
    list(APPEND missing "${module} ${version}")
  endif()
endmacro()

# need_package(NAME LEAST_VERSION): uses find_package. The version is compared here, because many packages
# reject a newer major version than the one that find_package asks for.
macro(need_package name version)
  if(NOT ${name}_FOUND)
    find_package(${name} QUIET)
  endif()
  if(NOT ${name}_FOUND OR (${name}_VERSION AND ${name}_VERSION VERSION_LESS ${version}))
    list(APPEND missing "${name} ${version}")
  endif()
endmacro()

check_cxx_symbol_exists(sigabbrev_np string.h HAS_GLIBC_2_32)
if(NOT HAS_GLIBC_2_32)
  list(APPEND missing "Linux with glibc 2.32")
endif()
if((CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_LESS 12) OR
   (CMAKE_CXX_COMPILER_ID STREQUAL "Clang" AND CMAKE_CXX_COMPILER_VERSION VERSION_LESS 14))
  list(APPEND missing "g++ 12 or clang 14")
endif()

if(OUTRIDER_STATIC)
  set(CMAKE_FIND_LIBRARY_SUFFIXES .a)
  set(Protobuf_USE_STATIC_LIBS ON)
endif()

need_module(CARES libcares 1.18)
need_module(CRYPTO libcrypto 3.0)
need_module(HIREDIS hiredis 0.14)
need_module(NGHTTP2 libnghttp2 1.52)
need_module(PQ libpq 14)
need_module(SIMDJSON simdjson 3.0)
need_module(SSL libssl 3.0)
need_module(UV libuv 1.44)
need_module(XXHASH libxxhash 0.8)
need_module(YAML yaml-0.1 0.2.5)
need_module(ZSTD libzstd 1.5)
need_package(CLI11 2.1)
need_package(nlohmann_json 3.11)
need_package(spdlog 1.10)
need_package(tomlplusplus 3.3)
need_package(ZLIB 1.2)

# Since version 22, only protobuf's own CMake package lists the libraries that protobuf needs. Debian's 3.21
# does not ship that package.
find_package(Protobuf CONFIG QUIET)
need_package(Protobuf 3.21)
if(NOT TARGET protobuf::protoc)
  list(APPEND missing "protoc 3.21")
endif()

if(OUTRIDER_TESTS)
  need_package(GTest 1.12)
  if(NOT TARGET GTest::gmock)
    list(APPEND missing "GMock 1.12")
  endif()
endif()

# Older versions of llhttp allow request smuggling. On Debian 12, scripts/setup unpacks a newer one below build/.
unset(LLHTTP_FOUND CACHE)
unset(pkgcfg_lib_LLHTTP_llhttp CACHE)
pkg_check_modules(LLHTTP QUIET IMPORTED_TARGET libllhttp>=9.2)
if(DEFINED ENV{OUTRIDER_LLHTTP_SOURCE})
  set(OUTRIDER_LLHTTP_SOURCE "$ENV{OUTRIDER_LLHTTP_SOURCE}" CACHE PATH "An unpacked release of llhttp" FORCE)
endif()
if(NOT LLHTTP_FOUND AND NOT OUTRIDER_LLHTTP_SOURCE AND NOT known_system STREQUAL "ubuntu")
  list(APPEND CMAKE_PREFIX_PATH ${CMAKE_SOURCE_DIR}/build/llhttp)
  need_module(LLHTTP libllhttp 9.2)
endif()

if(missing)
  if(NOT known_system)
    set(advice "Install them with their development files, and name any unusual prefix in CMAKE_PREFIX_PATH; \
see docs/install.md. Without them, scripts/demo, scripts/test and scripts/package use Docker or Podman.")
  else()
    set(advice "Run scripts/setup to install them.")
  endif()
  list(JOIN missing " or newer\n  " missing)
  message(FATAL_ERROR "These requirements are missing or too old:\n  ${missing} or newer\n${advice}")
endif()

if(LLHTTP_FOUND)
  set(LLHTTP_LICENSE ${LLHTTP_PREFIX}/share/doc/libllhttp-dev/copyright)
elseif(OUTRIDER_LLHTTP_SOURCE)
  get_filename_component(llhttp_directory ${OUTRIDER_LLHTTP_SOURCE} ABSOLUTE)
  compile_llhttp(${llhttp_directory})
else()
  fetch_llhttp(llhttp_directory)
  compile_llhttp(${llhttp_directory})
endif()

# hiredis adds _FILE_OFFSET_BITS, which its interface does not need, and which would disable the precompiled headers.
set_property(TARGET PkgConfig::HIREDIS PROPERTY INTERFACE_COMPILE_OPTIONS)

set(OUTRIDER_SPDLOG spdlog::spdlog)
if(OUTRIDER_PACKAGE OR OUTRIDER_STATIC)
  # Debian has no static libraries of spdlog and fmt, so both are used header-only. The Debian package does
  # the same, so that its program and the static one are linked from the same object files.
  add_library(spdlog_headers INTERFACE)
  target_compile_definitions(spdlog_headers INTERFACE SPDLOG_FMT_EXTERNAL FMT_HEADER_ONLY)
  set(OUTRIDER_SPDLOG spdlog_headers)
endif()

if(OUTRIDER_STATIC)
  add_link_options(-static-pie)
  # simdjson's static archive has a different name than its shared library.
  find_library(simdjson_archive simdjson_static REQUIRED)
  set_property(TARGET PkgConfig::SIMDJSON PROPERTY INTERFACE_LINK_LIBRARIES ${simdjson_archive})

  set(libpq ${CMAKE_SOURCE_DIR}/build/libpq-${CMAKE_LIBRARY_ARCHITECTURE})
  if(NOT EXISTS ${libpq}/libpq.a)
    message(FATAL_ERROR "The static program needs its own libpq: run scripts/package, or scripts/lib/build-libpq")
  endif()
  set_property(TARGET PkgConfig::PQ PROPERTY INTERFACE_LINK_LIBRARIES
               ${libpq}/libpq.a ${libpq}/libpgcommon_shlib.a ${libpq}/libpgport_shlib.a PkgConfig::SSL)
  # CMake does not know that libssl needs libcrypto, or that Debian 13's libcrypto needs libzstd and libz.
  # These three are therefore linked last.
  string(APPEND CMAKE_CXX_STANDARD_LIBRARIES " -lcrypto -lzstd -lz")
endif()
