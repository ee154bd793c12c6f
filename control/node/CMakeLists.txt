outrider_layer(outrider_node outrider_api outrider_raft outrider_store outrider_wal outrider_http2 outrider_config
               outrider_fleet_page outrider_proto PkgConfig::XXHASH PkgConfig::CRYPTO)
