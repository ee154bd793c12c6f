outrider_test(http_test outrider_http2 SECOND *RealTime.* LONG *AtScale.*)
