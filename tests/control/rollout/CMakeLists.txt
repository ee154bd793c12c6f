outrider_test(rollout_test outrider_rollout outrider_store)

# This prints how many of 2,000 healthy canary phases the canary analysis rolls back.
outrider_add_test(canary_analysis_figures nightly release
                  COMMAND rollout_test --gtest_filter=*HealthyCanaryPhases*)
set_tests_properties(canary_analysis_figures PROPERTIES ENVIRONMENT OUTRIDER_LONG=1)
