# A library that integration/harness/faults/faulty_disk.py preloads into nodes; it is not a test. It is built
# without sanitizers, because the programs that load it have their own sanitizer runtime.
add_library(faulty_disk MODULE faulty_disk.cc)
target_link_libraries(faulty_disk PRIVATE ${CMAKE_DL_LIBS})
target_compile_options(faulty_disk PRIVATE -fno-sanitize=all)
target_link_options(faulty_disk PRIVATE -fno-sanitize=all)
