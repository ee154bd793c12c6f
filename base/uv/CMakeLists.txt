outrider_layer(outrider_uv outrider_tls PkgConfig::UV PkgConfig::CARES)
