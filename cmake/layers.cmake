# outrider_optimised(NAME): code that loops over bytes or simulates is optimised in a sanitizer's build too.
function(outrider_optimised name)
  target_compile_options(${name} PRIVATE $<IF:$<CONFIG:Debug>,-O1,-O2>)
endfunction()

# outrider_subfolders(): adds each subfolder that has a CMakeLists.txt.
function(outrider_subfolders)
  file(GLOB lists CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*/CMakeLists.txt)
  foreach(list ${lists})
    get_filename_component(folder ${list} DIRECTORY)
    add_subdirectory(${folder})
  endforeach()
endfunction()

# outrider_layer(NAME LINKS…): a static library of every .cc in this folder and in those below it that are not layers themselves
# (without a CMakeLists.txt); main.cc is left out. A new file needs no edit here.
function(outrider_layer name)
  file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
  file(GLOB rooms CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*/*.cc)
  foreach(source ${rooms})
    get_filename_component(room ${source} DIRECTORY)
    if(NOT EXISTS ${room}/CMakeLists.txt)
      list(APPEND sources ${source})
    endif()
  endforeach()
  list(FILTER sources EXCLUDE REGEX "/main\\.cc$")
  if(sources)
    add_library(${name} STATIC ${sources})
    target_link_libraries(${name} PUBLIC ${ARGN})
    # The C library checks buffer sizes. This needs optimisation, and would hide faults from the sanitizers.
    target_compile_options(${name} PRIVATE "$<$<CONFIG:RelWithDebInfo>:-U_FORTIFY_SOURCE;-D_FORTIFY_SOURCE=2>")
    # A unity build makes one object of each folder, so a change compiles only its own folder again.
    set_target_properties(${name} PROPERTIES UNITY_BUILD_MODE GROUP)
    foreach(source ${sources})
      get_filename_component(folder ${source} DIRECTORY)
      get_filename_component(folder ${folder} NAME)
      set_source_files_properties(${source} PROPERTIES UNITY_GROUP ${folder})
    endforeach()
  else()
    add_library(${name} INTERFACE)
    target_link_libraries(${name} INTERFACE ${ARGN})
  endif()
endfunction()

# outrider_schemas(NAME): a static library of protoc's output for every .proto directly in this folder. The generated sources
# must not raise warnings, so they get their own target, whose headers are system headers.
function(outrider_schemas name)
  find_package(Protobuf 3.21 REQUIRED)
  file(RELATIVE_PATH folder ${CMAKE_SOURCE_DIR} ${CMAKE_CURRENT_SOURCE_DIR})
  file(GLOB schemas CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.proto)
  set(generated ${CMAKE_BINARY_DIR}/generated)
  set(sources)
  foreach(schema IN LISTS schemas)
    get_filename_component(file ${schema} NAME_WE)
    set(base ${generated}/${folder}/${file}.pb)
    add_custom_command(
      OUTPUT ${base}.cc ${base}.h
      COMMAND ${CMAKE_COMMAND} -E make_directory ${generated}
      COMMAND protobuf::protoc --proto_path=${CMAKE_SOURCE_DIR} --cpp_out=${generated} ${folder}/${file}.proto
      WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}
      DEPENDS ${schemas})
    list(APPEND sources ${base}.cc ${base}.h)
  endforeach()
  add_library(${name} STATIC ${sources})
  target_include_directories(${name} SYSTEM PUBLIC ${generated})
  target_compile_options(${name} PRIVATE -w)
  set_target_properties(${name} PROPERTIES UNITY_BUILD OFF)  # their names collide
  target_link_libraries(${name} PUBLIC protobuf::libprotobuf)
endfunction()

# outrider_test(NAME [THREADS] LINKS…): one GoogleTest program of every *_test.cc directly in this folder, each test
# a ctest of its own. THREADS: its code runs on more than one thread, so CI runs it under ThreadSanitizer too
# (target `threaded`, ctest label `threads`). Tests run in the top folder, and name their input files relative to it.
function(outrider_test name)
  cmake_parse_arguments(PARSE_ARGV 1 TEST "THREADS" "" "")
  file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*_test.cc)
  add_executable(${name} ${sources})
  # The code under test is optimised, but the tests are not. That nearly halves their compile time.
  target_compile_options(${name} PRIVATE -O0)
  target_link_libraries(${name} PRIVATE ${TEST_UNPARSED_ARGUMENTS} GTest::gtest GTest::gtest_main GTest::gmock)
  set(labels)
  if(TEST_THREADS)
    set(labels LABELS threads)
    add_dependencies(threaded ${name})
  endif()
  gtest_discover_tests(${name} DISCOVERY_TIMEOUT 60 WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}
                       PROPERTIES TIMEOUT 120 ${labels})
endfunction()

# Makes a text file a part of the binary. `header` declares `symbol` as `extern const char* const`.
function(outrider_embed target path header symbol)
  get_filename_component(path ${path} ABSOLUTE)
  get_filename_component(name ${path} NAME)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${path})
  file(READ ${path} text)
  file(CONFIGURE OUTPUT ${name}.cc @ONLY CONTENT [[
#include "@header@"
const char* const @symbol@ = R"embedded(@text@)embedded";
]])
  target_sources(${target} PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/${name}.cc)
endfunction()
