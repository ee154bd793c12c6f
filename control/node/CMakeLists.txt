outrider_layer(outrider_node outrider_api outrider_raft outrider_store outrider_wal outrider_http2 outrider_config
               outrider_fleet_page outrider_proto PkgConfig::XXHASH PkgConfig::CRYPTO)
# tests/sim links a variant with deliberate bugs, so this file is compiled on its own.
set_source_files_properties(node_requests.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
