outrider_test(idempotency_test THREADS outrider_idempotency)
target_sources(idempotency_test PRIVATE ${CMAKE_SOURCE_DIR}/tests/base/wal/virtual_disk.cc redis_server.cc)
# No tests, but figures: what the log store does on a disk, beside what the disk does (local_figures DIRECTORY [all]), and what
# a request costs a worker with a Redis store (redis_figures [IN_FLIGHT]).
if(OUTRIDER_BENCH)
  add_executable(local_figures local_figures.cc)
  target_link_libraries(local_figures PRIVATE outrider_idempotency)
  add_executable(redis_figures redis_figures.cc redis_server.cc)
  target_link_libraries(redis_figures PRIVATE outrider_idempotency)
endif()
outrider_subfolders()
