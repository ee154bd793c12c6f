# Real processes on loopback. One ctest a file: `ctest -R integration`; each finds its own ports and directory.
# Python is among what scripts/setup installs for the tests; the program and its demo build without.
if(NOT PYTHON3)
  message(WARNING "python3 not found: the tests with real processes are left out (scripts/setup test installs it)")
else()
  file(GLOB scripts CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/test_*.py)
  # These use several workers: CI runs them under ThreadSanitizer too.
  set(threaded_scripts workers signals admin idempotency_stores collapse)
  add_dependencies(threaded outrider)
  foreach(script ${scripts})
    get_filename_component(name ${script} NAME_WE)
    string(REGEX REPLACE "^test_" "" name ${name})
    add_test(NAME integration.${name}
             COMMAND ${PYTHON3} -m pytest -q -p no:cacheprovider --maxfail=40 ${script}
             WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR})
    set_tests_properties(integration.${name} PROPERTIES
      TIMEOUT 600
      COST 100  # before the unit tests, which fill the gaps that these leave
      ENVIRONMENT "OUTRIDER_BIN=$<TARGET_FILE:outrider>;OUTRIDER_FAULTY_DISK=$<TARGET_FILE:faulty_disk>;OUTRIDER_FAULTY_CLOCK=$<TARGET_FILE:faulty_clock>;PYTHONDONTWRITEBYTECODE=1")
    if(name IN_LIST threaded_scripts)
      set_tests_properties(integration.${name} PROPERTIES LABELS threads)
    endif()
  endforeach()
  # The same tests with a client that speaks HTTP/2 (over_http2.py).
  set(quick_over_http2 keyed_edges collapse hedging reload)
  foreach(name ${quick_over_http2} idempotency idempotency_wire batch retries limits health restarts leadership reads signals)
    add_test(NAME integration.over_http2.${name}
             COMMAND ${PYTHON3} -m pytest -q -p no:cacheprovider --maxfail=40 test_${name}.py
             WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR})
    get_test_property(integration.${name} ENVIRONMENT environment)
    set(labels release)
    if(NOT name IN_LIST quick_over_http2)
      list(APPEND labels slow)
    endif()
    set_tests_properties(integration.over_http2.${name} PROPERTIES
      TIMEOUT 600 COST 100 LABELS "${labels}" ENVIRONMENT "${environment};OUTRIDER_CLIENT=http2")
  endforeach()
  # About a minute of waiting, and a load of its own: not beside others.
  set_tests_properties(integration.slow PROPERTIES LABELS "release;slow" RUN_SERIAL TRUE)
  # Half a minute of waiting.
  set_tests_properties(integration.http2_patience PROPERTIES LABELS "release;slow")
  # Minutes of waiting for leases.
  set_tests_properties(integration.leadership_faults PROPERTIES LABELS "release;slow")
  set_tests_properties(integration.grpc_slow PROPERTIES LABELS "release;slow")
  set_tests_properties(integration.descriptors PROPERTIES LABELS release)
  # Beside others answers take so different times that nothing rides.
  set_tests_properties(integration.pipeline PROPERTIES RUN_SERIAL TRUE)
  # A browser of its own; under sanitizers integration.overview says the rest.
  set_tests_properties(integration.page PROPERTIES LABELS release)
  # Processes that are killed under load: each takes the place of two tests.
  set_tests_properties(integration.clients_view integration.quorum_view PROPERTIES LABELS release PROCESSORS 2 COST 200)
  # It runs several services at once.
  set_tests_properties(integration.rollouts PROPERTIES PROCESSORS 2 COST 200)
  # Four sidecars, a quorum and Redis.
  set_tests_properties(integration.everything PROPERTIES PROCESSORS 2)
  # Three PostgreSQL beside three nodes.
  set_tests_properties(integration.patroni PROPERTIES LABELS release PROCESSORS 2 COST 200)
  # It keeps every core busy: a quorum beside it would lose its leader.
  set_tests_properties(integration.reload_storm PROPERTIES RUN_SERIAL TRUE)
  # A sanitizer's runtime wants to be the first that reads the time.
  set_tests_properties(integration.clocks PROPERTIES LABELS release)
  # Shapes and words, of real etcd-servers for the half of it; under sanitizers integration.control_sessions says the rest.
  set_tests_properties(integration.coordination integration.ctl PROPERTIES LABELS release)
  # What the unit tests of the store, the peers and the storage say under sanitizers.
  set_tests_properties(integration.control_history integration.control_disks integration.control integration.control_members
                       PROPERTIES LABELS release)
  # Minutes under a sanitizer, for code that others run there too.
  set_tests_properties(integration.failover integration.demo integration.cli integration.overview integration.ledger
                       PROPERTIES LABELS release)
endif()
