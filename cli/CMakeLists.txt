add_subdirectory(demo/ledger)
add_subdirectory(inject)
outrider_layer(outrider_cli outrider_proxy outrider_node outrider_client outrider_ledger outrider_inject COLD)

outrider_embed(outrider_cli ../filters/idempotency/postgres/schema.sql outrider::cli::kPostgresSchema)

# The linker keeps the first copy of each inline function. The hot objects come first, so that copy is the optimised one.
get_property(hot_objects GLOBAL PROPERTY OUTRIDER_OBJECTS_hot)
add_executable(outrider ${hot_objects})
target_link_libraries(outrider PRIVATE outrider_cli)
