# The virtual clock of the integration tests (clock.h). The library is preloaded into programs that may have
# their own sanitizer runtime, so it is built without sanitizers.
add_library(virtual_clock MODULE preload.cc)
add_executable(timekeeper timekeeper.cc)
target_link_libraries(virtual_clock PRIVATE ${CMAKE_DL_LIBS})
# Every child of a test loads the library, so it must not pull in libstdc++.
target_link_options(virtual_clock PRIVATE LINKER:--as-needed)
foreach(target virtual_clock timekeeper)
  target_compile_options(${target} PRIVATE -O1 -fno-sanitize=all -fno-exceptions -U_GLIBCXX_ASSERTIONS)
  target_link_options(${target} PRIVATE -fno-sanitize=all)
endforeach()
