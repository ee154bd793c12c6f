outrider_test(policy_test outrider_policy LONG *Simulation.*)
# These tests simulate hours, which takes seconds when they are optimised.
set_source_files_properties(concurrency_limit_test.cc retry_budget_test.cc PROPERTIES COMPILE_OPTIONS -O2
                            SKIP_PRECOMPILE_HEADERS ON)
