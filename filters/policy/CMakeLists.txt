pkg_check_modules(SIMDJSON REQUIRED IMPORTED_TARGET GLOBAL simdjson>=3.0)
outrider_layer(outrider_policy outrider_base PkgConfig::XXHASH PkgConfig::CRYPTO PkgConfig::SIMDJSON)
outrider_optimised(outrider_policy)
