outrider_test(idempotency_test THREADS outrider_idempotency)
target_sources(idempotency_test PRIVATE ${CMAKE_SOURCE_DIR}/tests/base/wal/virtual_disk.cc redis_server.cc)
outrider_subfolders()
