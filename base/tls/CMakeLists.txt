pkg_check_modules(SSL REQUIRED IMPORTED_TARGET GLOBAL libssl>=3.0)
outrider_layer(outrider_tls PkgConfig::SSL outrider_base)
