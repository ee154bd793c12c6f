outrider_test(base_uv_test outrider_uv)
target_sources(base_uv_test PRIVATE dns_server.cc)
