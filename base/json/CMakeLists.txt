outrider_layer(outrider_json outrider_base PkgConfig::SIMDJSON)
outrider_optimised(outrider_json)
