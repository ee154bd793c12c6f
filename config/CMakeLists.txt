outrider_layer(outrider_config outrider_tls ${OUTRIDER_PQ} COLD HOT text/credentials text/network)
outrider_optimised(outrider_config)
