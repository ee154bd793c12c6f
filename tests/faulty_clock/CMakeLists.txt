# Not a test: a library that integration/harness/faults/faulty_clock.py preloads into nodes. Without sanitizers, like faulty_disk.
add_library(faulty_clock MODULE faulty_clock.cc)
target_link_libraries(faulty_clock PRIVATE ${CMAKE_DL_LIBS})
target_compile_options(faulty_clock PRIVATE -fno-sanitize=all)
target_link_options(faulty_clock PRIVATE -fno-sanitize=all)
