# Whole clusters on virtual time. The simulators and their variants with deliberate bugs share this library.
add_library(sim_cluster OBJECT chronicle.cc cluster.cc harm.cc history.cc kv_client.cc process.cc profile.cc
            ../control/raft/describe.cc ../control/raft/disk.cc ../control/raft/invariants.cc)
set(clients key_space.cc lease_client.cc runner.cc watch_client.cc)
add_library(sim_clients OBJECT ${clients})
foreach(target sim_cluster sim_clients)
  target_link_libraries(${target} PUBLIC outrider_node)
  outrider_optimised(${target})
endforeach()
foreach(target sim_leader_keys sim_leader_lease sim_paxos sim_raft sim_store)
  add_executable(${target} ${target}.cc $<TARGET_OBJECTS:sim_cluster> $<TARGET_OBJECTS:sim_clients>)
  target_link_libraries(${target} PRIVATE outrider_leadership outrider_node)
endforeach()

add_executable(sim_swim sim_swim.cc runner.cc)
target_link_libraries(sim_swim PRIVATE outrider_swim outrider_node)
add_test(NAME sim_swim_replays COMMAND sim_swim --seeds 1..20 --twice)

add_executable(sim_rollout sim_rollout.cc runner.cc)
target_link_libraries(sim_rollout PRIVATE outrider_rollout outrider_node)
add_test(NAME sim_rollout_replays COMMAND sim_rollout --seeds 1..4 --twice)

# The sidecar's request path. proxy/system.cc replaces libuv and these system calls.
file(GLOB proxy_world CONFIGURE_DEPENDS proxy/*.cc)
add_library(sim_proxy_world OBJECT sim_proxy.cc ${proxy_world})
target_link_libraries(sim_proxy_world PUBLIC outrider_proxy)
foreach(call accept4 clock_gettime close getrandom getsockopt ioctl poll recv shutdown socket)
  target_link_options(sim_proxy_world INTERFACE LINKER:--wrap=${call})
endforeach()
add_executable(sim_proxy runner.cc)
target_link_libraries(sim_proxy PRIVATE sim_proxy_world)

# Under sanitizers too:
add_test(NAME sim_proxy_replays COMMAND sim_proxy --seeds 1..300 --twice)
add_test(NAME sim_leader_keys_replays COMMAND sim_leader_keys --seeds 1..200 --twice)
add_test(NAME sim_leader_lease_replays COMMAND sim_leader_lease --seeds 1..200 --twice)
add_test(NAME sim_paxos_replays COMMAND sim_paxos --seeds 1..200 --twice)
add_test(NAME sim_raft_replays COMMAND sim_raft --seeds 1..50 --twice)
add_test(NAME sim_store_replays COMMAND sim_store --seeds 1..100 --twice)
set_tests_properties(sim_leader_keys_replays sim_leader_lease_replays sim_paxos_replays sim_proxy_replays
                     sim_raft_replays sim_store_replays PROPERTIES TIMEOUT 300)
if(OUTRIDER_SANITIZE)
  return()
endif()

# The same with every deliberate bug of control/{leadership,raft,store}/bugs.h inside, each behind a switch (--bug N).
file(GLOB leadership CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/control/leadership/*.cc)
file(GLOB raft CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/control/raft/*.cc)
file(GLOB store CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/control/store/*.cc)
add_library(sim_bugs OBJECT active_bug.cc ${leadership} ${raft} ${store}
            ${CMAKE_SOURCE_DIR}/control/node/node_requests.cc ${clients})
target_link_libraries(sim_bugs PUBLIC outrider_leadership outrider_node)
target_compile_definitions(sim_bugs PRIVATE OUTRIDER_BUGS)
outrider_optimised(sim_bugs)
foreach(target sim_leader_keys sim_leader_lease sim_paxos sim_raft sim_store)
  # The objects come before the libraries, so that nothing of the clean cores is linked.
  add_executable(${target}_bugs ${target}.cc $<TARGET_OBJECTS:sim_cluster> $<TARGET_OBJECTS:sim_bugs>)
  target_link_libraries(${target}_bugs PRIVATE outrider_leadership outrider_node)
  target_compile_definitions(${target}_bugs PRIVATE OUTRIDER_BUGS)
endforeach()

file(GLOB swim CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/control/swim/*.cc)
add_executable(sim_swim_bugs sim_swim.cc runner.cc active_bug.cc ${swim})
target_link_libraries(sim_swim_bugs PRIVATE outrider_node)
target_compile_definitions(sim_swim_bugs PRIVATE OUTRIDER_BUGS)
add_test(NAME sim_swim_seeds COMMAND sim_swim --seeds 1..500)
add_test(NAME sim_swim_figures COMMAND sim_swim --figures 1000)

file(GLOB rollout CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/control/rollout/*.cc)
add_executable(sim_rollout_bugs sim_rollout.cc runner.cc active_bug.cc ${rollout})
target_link_libraries(sim_rollout_bugs PRIVATE outrider_node)
target_compile_definitions(sim_rollout_bugs PRIVATE OUTRIDER_BUGS)
target_compile_options(sim_rollout_bugs PRIVATE -O0)  # it runs one seed for each bug
add_test(NAME sim_rollout_seeds COMMAND sim_rollout --seeds 1..1000 --seconds 4)

file(GLOB policy CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/filters/policy/*.cc)
add_executable(sim_proxy_bugs runner.cc active_bug.cc ${policy})
target_link_libraries(sim_proxy_bugs PRIVATE sim_proxy_world)
target_compile_definitions(sim_proxy_bugs PRIVATE OUTRIDER_BUGS)
target_compile_options(sim_proxy_bugs PRIVATE -O0)  # it runs few seeds

# These seeds run once, in about a minute of one core in total. scripts/soak sim runs other seeds.
add_test(NAME sim_leader_keys_seeds COMMAND sim_leader_keys --seeds 1..5000)
add_test(NAME sim_leader_lease_seeds COMMAND sim_leader_lease --seeds 1..5000)
add_test(NAME sim_paxos_seeds COMMAND sim_paxos --seeds 1..5000)
add_test(NAME sim_proxy_seeds COMMAND sim_proxy --seeds 1..100000)
add_test(NAME sim_raft_seeds COMMAND sim_raft --seeds 1..5000)
add_test(NAME sim_store_seeds COMMAND sim_store --seeds 1..8000)
if(PYTHON3)
  add_test(NAME sim_bite COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/bite.py --no-build --build ${CMAKE_BINARY_DIR})
  set_tests_properties(sim_bite PROPERTIES TIMEOUT 900 COST 100 LABELS release)
endif()
set_tests_properties(sim_leader_keys_seeds sim_leader_lease_seeds sim_paxos_seeds sim_proxy_seeds sim_raft_seeds
                     sim_store_seeds PROPERTIES TIMEOUT 900 COST 100 LABELS release)
