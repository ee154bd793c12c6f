# Compiles llhttp from its source, for a system without version 9.2. Older versions allow request smuggling.
# llhttp's own CMakeLists.txt is not used, because it would install its files and turn on shared libraries.
set(llhttp_version 9.2.1)
set(llhttp_url https://github.com/nodejs/llhttp/archive/refs/tags/release/v${llhttp_version}.tar.gz)
set(llhttp_sha256 3c163891446e529604b590f9ad097b2e98b5ef7e4d3ddcf1cf98b62ca668f23e)

# fetch_llhttp(VARIABLE): unpacks the pinned release, and sets VARIABLE to its directory.
function(fetch_llhttp variable)
  # All build directories share the archive, so only the first build needs the network.
  set(archive ${CMAKE_SOURCE_DIR}/build/llhttp-${llhttp_version}.tar.gz)
  set(alternative "Or name an unpacked release of llhttp in the environment variable OUTRIDER_LLHTTP_SOURCE.")
  if(NOT EXISTS ${archive})
    message(STATUS "Downloading ${llhttp_url}")
    file(DOWNLOAD ${llhttp_url} ${archive}.partial TLS_VERIFY ON INACTIVITY_TIMEOUT 30 STATUS result)
    list(POP_FRONT result failed)
    if(failed)
      file(REMOVE ${archive}.partial)
      message(FATAL_ERROR "Cannot download llhttp: ${result}. "
                          "Check the network, or save ${llhttp_url} as ${archive}. ${alternative}")
    endif()
    file(RENAME ${archive}.partial ${archive})
  endif()

  file(SHA256 ${archive} actual)
  if(NOT actual STREQUAL llhttp_sha256)
    message(FATAL_ERROR "${archive} has the SHA-256 ${actual} instead of ${llhttp_sha256}. "
                        "Remove the file, and try again. ${alternative}")
  endif()
  file(ARCHIVE_EXTRACT INPUT ${archive} DESTINATION ${CMAKE_BINARY_DIR})
  set(${variable} ${CMAKE_BINARY_DIR}/llhttp-release-v${llhttp_version} PARENT_SCOPE)
endfunction()

# compile_llhttp(DIRECTORY): defines PkgConfig::LLHTTP as a static library, and sets LLHTTP_LICENSE.
function(compile_llhttp directory)
  set(version)
  if(EXISTS ${directory}/include/llhttp.h)
    file(STRINGS ${directory}/include/llhttp.h lines REGEX "^#define LLHTTP_VERSION_(MAJOR|MINOR) ")
    string(REGEX MATCHALL "[0-9]+" numbers "${lines}")
    list(JOIN numbers . version)
  endif()
  if(NOT "${version}" VERSION_GREATER_EQUAL 9.2)
    message(FATAL_ERROR "${directory} has no include/llhttp.h of version 9.2 or newer. "
                        "Unpack ${llhttp_url}, and name its directory in OUTRIDER_LLHTTP_SOURCE.")
  endif()

  add_library(llhttp STATIC ${directory}/src/api.c ${directory}/src/http.c ${directory}/src/llhttp.c)
  add_library(PkgConfig::LLHTTP ALIAS llhttp)
  target_include_directories(llhttp SYSTEM PUBLIC ${directory}/include)
  # Compile llhttp with Outrider's hardening and sanitizer flags, but without its warning flags.
  get_directory_property(options COMPILE_OPTIONS)
  list(FILTER options EXCLUDE REGEX "^-W")
  set_target_properties(llhttp PROPERTIES COMPILE_OPTIONS "${options}" UNITY_BUILD OFF)
  file(GLOB licenses ${directory}/LICENSE*)
  list(POP_FRONT licenses license)
  set(LLHTTP_LICENSE ${license} PARENT_SCOPE)
endfunction()
