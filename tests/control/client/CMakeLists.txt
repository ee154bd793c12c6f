outrider_test(client_test outrider_client)
target_sources(client_test PRIVATE server_cluster.cc)
# The tests that run against etcd-server above also run against outrider nodes.
if(TARGET outrider)
  add_test(NAME client_on_outrider COMMAND client_test --gtest_filter=Client.*:Watch.*:Lease.*:Once.*)
  set_tests_properties(client_on_outrider PROPERTIES
    TIMEOUT 300 COST 100 LABELS release ENVIRONMENT "OUTRIDER_CONTROL=$<TARGET_FILE:outrider>")
endif()
