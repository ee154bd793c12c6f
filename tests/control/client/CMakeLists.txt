outrider_test(client_test outrider_client SECOND Client.* Lease.* Once.* OnceScript.* Refusals.* TwoClusters.* Watch.*)
target_sources(client_test PRIVATE server_cluster.cc)
# Also run the tests that use etcd-server against Outrider's own control-plane nodes.
outrider_add_test(client_on_outrider second release COMMAND client_test --gtest_filter=Client.*:Watch.*:Lease.*:Once.*)
set_tests_properties(client_on_outrider PROPERTIES ENVIRONMENT "OUTRIDER_CONTROL=$<TARGET_FILE:outrider>")
