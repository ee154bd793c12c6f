# Not a test: a library that integration/harness/faults/faulty_disk.py preloads into nodes. Without sanitizers: it lives
# inside programs that have their own.
add_library(faulty_disk MODULE faulty_disk.cc)
target_link_libraries(faulty_disk PRIVATE ${CMAKE_DL_LIBS})
target_compile_options(faulty_disk PRIVATE -fno-sanitize=all)
target_link_options(faulty_disk PRIVATE -fno-sanitize=all)
