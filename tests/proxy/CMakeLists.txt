outrider_test(proxy_test THREADS outrider_proxy SECOND *RealTime.* AccessLogWriterTest.* LONG *AtScale.*)
