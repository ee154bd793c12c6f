outrider_test(control_node_test THREADS outrider_node SECOND NodeAlone.* NodeAmongPeers.*)
target_sources(control_node_test PRIVATE ${CMAKE_SOURCE_DIR}/tests/base/wal/virtual_disk.cc)
