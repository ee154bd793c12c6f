outrider_test(agent_test outrider_agent)
target_sources(agent_test PRIVATE server_cluster.cc)
# What runs against etcd-server above, against nodes of outrider.
if(TARGET outrider)
  add_test(NAME agent_on_outrider COMMAND agent_test --gtest_filter=Client.*:Watch.*:Lease.*:Once.*)
  set_tests_properties(agent_on_outrider PROPERTIES
    TIMEOUT 300 COST 100 LABELS release ENVIRONMENT "OUTRIDER_CONTROL=$<TARGET_FILE:outrider>")
endif()
