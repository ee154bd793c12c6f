outrider_layer(outrider_config outrider_tls ${OUTRIDER_PQ})
outrider_optimised(outrider_config)
