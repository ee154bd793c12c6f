add_library(heap_probe MODULE heap_probe.cc)
target_compile_options(heap_probe PRIVATE -fno-sanitize=all)
target_link_options(heap_probe PRIVATE -fno-sanitize=all -pthread)
