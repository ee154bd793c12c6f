outrider_layer(outrider_config outrider_tls PkgConfig::PQ nlohmann_json::nlohmann_json COLD HOT rules/route_index rules/shadowed text/credentials text/diagnostic text/document text/network text/reader)
outrider_optimised(outrider_config)
