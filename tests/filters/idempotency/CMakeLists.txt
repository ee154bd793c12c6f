outrider_test(idempotency_test THREADS outrider_idempotency SECOND *RealTime.* Redis* LONG LocalCrash.*)
file(GLOB store_tests CONFIGURE_DEPENDS local/*.cc redis/*.cc)
target_sources(idempotency_test PRIVATE ${store_tests} ${CMAKE_SOURCE_DIR}/tests/base/wal/virtual_disk.cc)
outrider_subfolders()
