# Tests with real processes on loopback. Each FOLDER/test_NAME.py is the ctest integration.NAME, and finds its own ports.
# The names of the suites in the folder kubernetes begin with kubernetes_.
# The program and its demo build without Python; scripts/setup installs it for the tests.
if(NOT PYTHON3)
  message(WARNING "python3 not found: the tests with real processes are left out (scripts/setup test installs it)")
  return()
endif()

# Labels say how a suite is scheduled (scripts/lib/run-tests):
#   waits       it mostly waits, so many run at once; a suite that no list names is of this kind
#   load        it keeps a core busy, or its leases and elections need a quiet machine
# Labels also say where it runs (.ci/run, .ci/nightly):
#   sanitized   CI runs it only under AddressSanitizer; this is the default
#   release     it never runs under a sanitizer
#   threads     CI also runs it under ThreadSanitizer
#   nightly     CI leaves it out
#   whole_cluster  it needs root, and Kubernetes' node programs

set(load clients_view control_history control_sessions demo everything exec_group exec_programs failover fence_slow
         gossip handover handover_figure http2_bounds keys_under_faults leadership leadership_control leadership_faults
         leadership_partitions patroni pipeline quorum_view reads reload_storm rollouts rounds_slow slow standby stripe
         transfer undo leaders_under_faults batch_under_faults)

# A trial needs a steady rate of requests, and a large body waits only 1 s for its go-ahead.
list(APPEND load judge reused_addresses)

# These compile Go programs, or drive heavy programs. Among the waiting suites they would starve, and starve the others.
list(APPEND load differential_long etcd_go grpc_go npm page positions_postgres)

# These wait for short leases. CI runs them without a sanitizer, so that they can run beside others.
set(leases fencing positions positions_control reach reach_mixed transfer_control)
set(figures exec_programs handover_figure positions_postgres rounds_slow)

# These start a whole Kubernetes cluster. They run one at a time, in the stage `cluster` of .ci/nightly.
set(whole_cluster kubernetes_pods kubernetes_inject kubernetes_figures kubernetes_docs kubernetes_discovery_figure kubernetes_quorum_restart)

# Memory pools are off under AddressSanitizer, and resident memory means nothing there. So these run in both presets.
set(both budget clients everything framing_roundtrip http2 http2_bounds ledger reload_storm)

# Its bound on CPU time needs a release build, and its other tests need a sanitizer.
list(APPEND both safeties)

set(release
    # A sanitizer's runtime would be in the way: it opens files, and reads the clock first.
    clocks descriptors silence token_clocks
    # Other suites and the unit tests run the same code under sanitizers, and these would take minutes.
    children cli clients_view control control_disks control_history control_members coordination ctl demo failover
    overview page patroni quorum_view store_rules
    # These do not run the program that was built here.
    image postgres_schema
    # These wait for crashes and fail-overs of stores.
    fence_slow postgres_store_slow redis_failover valkey
    # This one only reads --help, in many starts, which would take minutes under a sanitizer.
    manual
    # This suite needs systemd's tools.
    systemd
    # These test real servers and clients; the suite `differential` runs the same code under a sanitizer.
    differential_long etcd_go git npm recipes recipes_long tutorial webhook_recipes
    # These wait for a minute or more.
    grpc_go grpc_slow http2_timeouts keys_late_slow keys_slow leadership_faults slow uploads_slow
    # These wait for leases, or preload a slow disk.
    ${leases} rounds
    # These measure many changes of leader.
    ${figures}
    # This one waits for leases, and restarts gunicorn under load.
    pause_slow)

set(threads admin collapse everything idempotency_stores pause reload_storm signals workers)
set(nightly
    # These wait for long timers.
    grpc_go grpc_slow http2_timeouts keys_late_slow keys_slow leadership_faults pause_slow slow uploads_slow
    # These need heavy programs.
    differential_long etcd_go image npm page patroni recipes_long systemd valkey webhook_recipes
    # These measure many changes of leader.
    ${figures}
    # Servers freeze, crash and fail over.
    batch_under_faults fence_slow keys_under_faults leaders_under_faults postgres_store_slow redis_failover)

# These move 100 MB and measure resident memory.
list(APPEND release control_large kubernetes_on_quorum_figure)
list(APPEND load control_large kubernetes_on_quorum_figure)
list(APPEND nightly kubernetes_on_quorum_figure)

# This one times `ctl fleet`, and watches idle sidecars for more than a minute.
list(APPEND release fleet_figure)
list(APPEND load fleet_figure)
list(APPEND nightly fleet_figure)

# This one needs Chromium, and times the quorum's page.
list(APPEND release fleet_browser)
list(APPEND load fleet_browser)
list(APPEND nightly fleet_browser)

# This one needs MLflow, ClickHouse, InfluxDB, VictoriaMetrics and llama.cpp.
list(APPEND release batch_servers)
list(APPEND load batch_servers)
list(APPEND nightly batch_servers)

# This one builds version 0.1 from the history, and runs it beside this version.
list(APPEND release rolling_upgrade)
list(APPEND load rolling_upgrade)
list(APPEND nightly rolling_upgrade)

# The suite `package` checks the files of scripts/package. The other two check what is installed beside the program.
list(APPEND release dashboard manual package)
list(APPEND nightly package)

# These follow recipes with heavy programs, and wait for elections.
list(APPEND release vault y_websocket)
list(APPEND load vault y_websocket)
list(APPEND nightly vault y_websocket)

list(APPEND release ${whole_cluster})
list(APPEND nightly ${whole_cluster})
list(APPEND load ${whole_cluster})

# These have health checks or timers of about 100 ms. The other waiting suites run at a lower priority beside them.
set(punctual clocks grpc health hedging http2_upstreams limits orderly_restarts partitions reload restarts retries spin
             unix_sockets)
list(APPEND punctual ${leases} exec rounds token_clocks)
list(APPEND punctual recipes recipes_long tutorial)  # a server must restart within `hold`

# A suite that takes more than 60 s is split: integration.NAME.1 and integration.NAME.2 each run half of its tests.
set(split clients control control_disks control_members framing_roundtrip gossip idempotency idempotency_stores
          leadership leadership_control quorum_view routing)
# The split suites and these start first, so that short suites fill the gaps.
set(long admin control_tls demo retries rollouts tls)

# These suites run once more with a client that speaks HTTP/2 (over_http2.py).
set(over_http2 collapse hedging keyed_edges reload)
set(over_http2_nightly activation batch handover health idempotency idempotency_wire leadership limits reads restarts
                       retries signals)

# add_suite(TEST_NAME SUITE LABELS [VARIABLE=VALUE…])
function(add_suite test suite labels)
  set(niceness 0)
  if(suite IN_LIST load)
    list(APPEND labels load)
  else()
    list(APPEND labels waits)
    if(NOT suite IN_LIST punctual)
      set(niceness 8)
    endif()
  endif()
  add_test(NAME integration.${test}
           COMMAND nice -n ${niceness} ${PYTHON3} -B -m pytest -q -p no:cacheprovider --maxfail=40 ${script_of_${suite}}
           WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR})
  if(suite IN_LIST split OR suite IN_LIST long)
    set_tests_properties(integration.${test} PROPERTIES COST 1000)
  endif()
  set(environment OUTRIDER_BIN=$<TARGET_FILE:outrider> OUTRIDER_FAULTY_DISK=$<TARGET_FILE:faulty_disk>
                  OUTRIDER_FAULTY_CLOCK=$<TARGET_FILE:faulty_clock> PYTHONDONTWRITEBYTECODE=1 ${ARGN})
  set_tests_properties(integration.${test} PROPERTIES TIMEOUT 600 LABELS "${labels}" ENVIRONMENT "${environment}")
endfunction()

file(GLOB scripts CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} */test_*.py)
foreach(script IN LISTS scripts)
  string(REGEX REPLACE "^.*/test_(.*)\\.py$" "\\1" suite ${script})
  if(script MATCHES "^kubernetes/")
    set(suite kubernetes_${suite})
  endif()
  set(script_of_${suite} ${script})
  set(labels)
  foreach(label IN ITEMS release threads nightly whole_cluster)
    if(suite IN_LIST ${label})
      list(APPEND labels ${label})
    endif()
  endforeach()
  if(NOT suite IN_LIST release AND NOT suite IN_LIST both)
    list(APPEND labels sanitized)
  endif()
  if(suite IN_LIST split)
    add_suite(${suite}.1 ${suite} "${labels}" OUTRIDER_SHARD=1/2)
    add_suite(${suite}.2 ${suite} "${labels}" OUTRIDER_SHARD=2/2)
  else()
    add_suite(${suite} ${suite} "${labels}")
  endif()
endforeach()
foreach(suite IN LISTS over_http2)
  add_suite(over_http2.${suite} ${suite} release OUTRIDER_CLIENT=http2)
endforeach()
foreach(suite IN LISTS over_http2_nightly)
  add_suite(over_http2.${suite} ${suite} "release;nightly" OUTRIDER_CLIENT=http2)
endforeach()
# In CI, PostgreSQL passes the suite store_rules. At night it also passes the longer suites of the other stores.
foreach(suite IN ITEMS idempotency idempotency_wire keys_credentials keys_not_executed webhooks)
  add_suite(on_postgres.${suite} ${suite} "release;nightly" OUTRIDER_STORES=postgres)
endforeach()
foreach(suite IN ITEMS store_rules ${leases})
  add_suite(sanitized.${suite} ${suite} "sanitized;nightly")
endforeach()
add_dependencies(threaded outrider)

foreach(suite IN LISTS figures ITEMS rolling_upgrade)
  set_tests_properties(integration.${suite} PROPERTIES TIMEOUT 1800)
endforeach()
foreach(suite IN LISTS whole_cluster)
  set_tests_properties(integration.${suite} PROPERTIES TIMEOUT 1800 RUN_SERIAL TRUE)
endforeach()

# These need both cores: beside other suites they would starve a quorum.
set_tests_properties(integration.reload_storm integration.slow PROPERTIES RUN_SERIAL TRUE)
# These compare wall time with a bound, which means nothing on a shared core.
set_tests_properties(integration.fleet_browser integration.fleet_figure PROPERTIES RUN_SERIAL TRUE)
