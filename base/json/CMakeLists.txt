pkg_check_modules(SIMDJSON REQUIRED IMPORTED_TARGET GLOBAL simdjson>=3.0)
outrider_layer(outrider_json outrider_base PkgConfig::SIMDJSON)
outrider_optimised(outrider_json)
