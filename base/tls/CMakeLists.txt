outrider_layer(outrider_tls PkgConfig::SSL outrider_base)
