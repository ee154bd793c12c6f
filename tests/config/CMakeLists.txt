outrider_test(config_test outrider_config LONG *AtScale.*)
target_compile_definitions(config_test PRIVATE OUTRIDER_EXAMPLES="examples"
                                               OUTRIDER_DOCS="docs"
                                               OUTRIDER_CORPUS="tests/fuzz/corpus/config")
