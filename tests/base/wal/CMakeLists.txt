outrider_test(wal_test THREADS outrider_wal)
target_sources(wal_test PRIVATE virtual_disk.cc)
# No test: what the log does on a disk, beside what the disk does. wal_figures DIRECTORY
if(OUTRIDER_BENCH)
  add_executable(wal_figures wal_figures.cc)
  target_link_libraries(wal_figures PRIVATE outrider_wal)
endif()
# Simulations and model tests do their own work.
outrider_optimised(wal_test)
