outrider_test(raft_test outrider_raft)
target_sources(raft_test PRIVATE describe.cc disk.cc shell.cc invariants.cc script.cc)
target_compile_definitions(raft_test PRIVATE RAFT_SCRIPTS="tests/control/raft")
