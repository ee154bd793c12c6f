outrider_layer(outrider_json outrider_base PkgConfig::SIMDJSON nlohmann_json::nlohmann_json)
outrider_optimised(outrider_json)
