outrider_layer(outrider_config outrider_tls ${OUTRIDER_PQ} COLD HOT credentials network)
outrider_optimised(outrider_config)
