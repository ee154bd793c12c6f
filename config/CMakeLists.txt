outrider_layer(outrider_config outrider_tls PkgConfig::PQ COLD HOT rules/shadowed text/credentials text/diagnostic text/document text/network text/reader)
outrider_optimised(outrider_config)
