outrider_test(cli_common_test outrider_base)
# Linking outrider_cli would bring in the whole program.
target_sources(cli_common_test PRIVATE ${PROJECT_SOURCE_DIR}/cli/common/table.cc)
