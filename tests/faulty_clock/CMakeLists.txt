# A library that integration/harness/faults/faulty_clock.py preloads into nodes; it is not a test. Like
# faulty_disk, it is built without sanitizers.
add_library(faulty_clock MODULE faulty_clock.cc)
target_link_libraries(faulty_clock PRIVATE ${CMAKE_DL_LIBS})
target_compile_options(faulty_clock PRIVATE -fno-sanitize=all)
target_link_options(faulty_clock PRIVATE -fno-sanitize=all)
