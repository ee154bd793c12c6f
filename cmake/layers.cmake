# Most compile time is spent on headers and their templates, once per translation unit. The build therefore
# uses a few large units, precompiles library headers, and fully optimizes only the code that serves traffic.
# A package is built once and run often, so all of its code is optimized.

# Makes the C library check buffer sizes. This requires optimization, and would hide bugs from the sanitizers.
set(fortify -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2)
set(OUTRIDER_OPTIONS_hot -O2 ${fortify})
set(OUTRIDER_OPTIONS_cold -Og ${fortify})
if(OUTRIDER_PACKAGE)
  set(OUTRIDER_OPTIONS_cold ${OUTRIDER_OPTIONS_hot})
endif()
set(OUTRIDER_OPTIONS_test -O0 -g0)
set(OUTRIDER_HEADERS <algorithm> <array> <atomic> <charconv> <chrono> <cmath> <deque> <filesystem> <functional> <map>
                     <memory> <mutex> <optional> <set> <span> <sstream> <string> <thread> <unordered_map> <variant>
                     <vector> <fmt/format.h>)
set(OUTRIDER_HEADERS_cold <nlohmann/json.hpp>)
set(OUTRIDER_HEADERS_test <gmock/gmock.h>)

# outrider_compile_as(NAME hot|cold|test): chooses a target's options and precompiled header in a release build.
function(outrider_compile_as name kind)
  if(NOT CMAKE_BUILD_TYPE STREQUAL "RelWithDebInfo")
    return()
  endif()
  target_compile_options(${name} PRIVATE ${OUTRIDER_OPTIONS_${kind}})
  # Skip precompiled headers with clang, which stores the clone's path in them, and in non-unity builds, which
  # must detect missing includes.
  if(NOT CMAKE_CXX_COMPILER_ID STREQUAL "GNU" OR NOT CMAKE_UNITY_BUILD)
    return()
  endif()
  if(NOT TARGET ${kind}_headers)
    file(CONFIGURE OUTPUT empty.cc CONTENT "")
    add_library(${kind}_headers OBJECT EXCLUDE_FROM_ALL ${CMAKE_CURRENT_BINARY_DIR}/empty.cc)
    target_compile_options(${kind}_headers PRIVATE ${OUTRIDER_OPTIONS_${kind}})
    target_link_libraries(${kind}_headers PRIVATE ${OUTRIDER_SPDLOG} $<$<STREQUAL:${kind},test>:GTest::gmock>
                                                  $<$<STREQUAL:${kind},cold>:nlohmann_json::nlohmann_json>)
    target_precompile_headers(${kind}_headers PRIVATE ${OUTRIDER_HEADERS} ${OUTRIDER_HEADERS_${kind}})
  endif()
  target_precompile_headers(${name} REUSE_FROM ${kind}_headers)
  # A library's flags may differ from those of the precompiled header. The compiler then falls back to the
  # header's source, which is slower but harmless.
  target_compile_options(${name} PRIVATE -Wno-error=invalid-pch)
endfunction()

# outrider_optimised(NAME): optimizes a target even in sanitizer builds. Use it for simulators and for code
# that loops over bytes.
function(outrider_optimised name)
  target_compile_options(${name} PRIVATE $<$<CONFIG:Debug>:-O1>)
endfunction()

# outrider_subfolders(): adds each subdirectory that has a CMakeLists.txt.
function(outrider_subfolders)
  file(GLOB lists CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*/CMakeLists.txt)
  foreach(list ${lists})
    get_filename_component(directory ${list} DIRECTORY)
    add_subdirectory(${directory})
  endforeach()
endfunction()

# outrider_sources(VARIABLE PATTERN): the matching files of this directory, and of its subdirectories that
# have no CMakeLists.txt.
function(outrider_sources variable pattern)
  file(GLOB sources CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} ${pattern} */${pattern})
  file(GLOB lists RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} */CMakeLists.txt)
  foreach(list IN LISTS lists)
    get_filename_component(directory ${list} DIRECTORY)
    list(FILTER sources EXCLUDE REGEX "^${directory}/")
  endforeach()
  set(${variable} ${sources} PARENT_SCOPE)
endfunction()

# outrider_layer(NAME LINKS… [COLD [PATH…]] [HOT PATH…]): builds a static library from every .cc in this
# directory, and in its subdirectories that have no CMakeLists.txt. New files are picked up automatically.
#
# Cold code does not run for each request, and is only lightly optimized. COLD lists the path prefixes of the
# cold files; without paths, the whole layer is cold. HOT lists exceptions. The hot files form one translation
# unit, and the cold files form another.
function(outrider_layer name)
  cmake_parse_arguments(PARSE_ARGV 1 LAYER "" "" "COLD;HOT")
  list(JOIN LAYER_COLD "|" cold_paths)
  list(JOIN LAYER_HOT "|" hot_paths)
  outrider_sources(sources *.cc)
  set(hot)
  set(cold)
  foreach(source IN LISTS sources)
    set(kind hot)
    if("COLD" IN_LIST ARGN AND source MATCHES "^(${cold_paths})." AND NOT (hot_paths AND source MATCHES "^(${hot_paths})"))
      set(kind cold)
    endif()
    list(APPEND ${kind} ${source})
    set_source_files_properties(${source} PROPERTIES UNITY_GROUP ${kind})
  endforeach()

  add_library(${name} STATIC)
  target_link_libraries(${name} PUBLIC ${LAYER_UNPARSED_ARGUMENTS})
  set_target_properties(${name} PROPERTIES UNITY_BUILD_MODE GROUP)
  if(NOT CMAKE_BUILD_TYPE STREQUAL "RelWithDebInfo")
    target_sources(${name} PRIVATE ${hot} ${cold})
    return()
  endif()
  foreach(kind hot cold)
    if(${kind})
      add_library(${name}_${kind} OBJECT ${${kind}})
      target_link_libraries(${name}_${kind} PRIVATE ${LAYER_UNPARSED_ARGUMENTS})
      set_target_properties(${name}_${kind} PROPERTIES UNITY_BUILD_MODE GROUP)
      outrider_compile_as(${name}_${kind} ${kind})
      target_sources(${name} PRIVATE $<TARGET_OBJECTS:${name}_${kind}>)
      set_property(GLOBAL APPEND PROPERTY OUTRIDER_OBJECTS_${kind} $<TARGET_OBJECTS:${name}_${kind}>)
    endif()
  endforeach()
endfunction()

# outrider_schemas(NAME): a static library of protoc's output for every .proto directly in this directory. The
# generated sources must not raise warnings, so they get their own target, whose headers are system headers.
function(outrider_schemas name)
  file(RELATIVE_PATH directory ${CMAKE_SOURCE_DIR} ${CMAKE_CURRENT_SOURCE_DIR})
  file(GLOB schemas CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.proto)
  set(generated ${CMAKE_BINARY_DIR}/generated)
  set(sources)
  foreach(schema IN LISTS schemas)
    get_filename_component(file ${schema} NAME_WE)
    set(base ${generated}/${directory}/${file}.pb)
    add_custom_command(
      OUTPUT ${base}.cc ${base}.h
      COMMAND ${CMAKE_COMMAND} -E make_directory ${generated}
      COMMAND protobuf::protoc --proto_path=${CMAKE_SOURCE_DIR} --cpp_out=${generated} ${directory}/${file}.proto
      WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}
      DEPENDS ${schemas})
    list(APPEND sources ${base}.cc ${base}.h)
  endforeach()
  add_library(${name} STATIC ${sources})
  target_include_directories(${name} SYSTEM PUBLIC ${generated})
  target_compile_options(${name} PRIVATE -w)
  # Each generated file defines the same two static names, so macros make them unique. Newer versions of
  # protobuf define other names.
  if(Protobuf_VERSION MATCHES "^3\\.21\\.")
    set_target_properties(${name} PROPERTIES UNITY_BUILD_UNIQUE_ID SCHEMA_ID UNITY_BUILD_CODE_BEFORE_INCLUDE [[
#include <google/protobuf/generated_message_reflection.h>
#define SCHEMA_PASTE(a, b) a##b
#define SCHEMA_NAME(a, b) SCHEMA_PASTE(a, b)
#define schemas SCHEMA_NAME(schemas_, SCHEMA_ID)
#define file_default_instances SCHEMA_NAME(instances_, SCHEMA_ID)]])
  else()
    set_target_properties(${name} PROPERTIES UNITY_BUILD OFF)
  endif()
  set_property(GLOBAL APPEND PROPERTY OUTRIDER_OBJECTS_hot $<TARGET_OBJECTS:${name}>)
  target_link_libraries(${name} PUBLIC protobuf::libprotobuf)
endfunction()

# Embeds a text file in the binary. A header must declare `symbol` as `extern const char* const`.
function(outrider_embed target path symbol)
  get_filename_component(path ${path} ABSOLUTE)
  get_filename_component(name ${path} NAME)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${path})
  # The text becomes an array, because compilers may limit a string literal to 64 KiB.
  file(READ ${path} bytes HEX)
  string(REGEX REPLACE ".." "'\\\\x\\0'," bytes ${bytes})
  string(REGEX MATCH "(.*)::(.*)" symbol ${symbol})
  file(CONFIGURE OUTPUT ${name}.cc @ONLY CONTENT [[
namespace @CMAKE_MATCH_1@ {
static const char @CMAKE_MATCH_2@Bytes[] = {@bytes@ 0};
extern const char* const @CMAKE_MATCH_2@ = @CMAKE_MATCH_2@Bytes;
}
]])
  target_sources(${target} PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/${name}.cc)
endfunction()
