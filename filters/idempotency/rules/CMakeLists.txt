outrider_layer(outrider_rules outrider_base PkgConfig::XXHASH PkgConfig::CRYPTO)
outrider_optimised(outrider_rules)
