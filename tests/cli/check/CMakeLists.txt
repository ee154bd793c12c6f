outrider_test(findings_test outrider_inject)
target_sources(findings_test PRIVATE ${PROJECT_SOURCE_DIR}/cli/check/findings.cc)
