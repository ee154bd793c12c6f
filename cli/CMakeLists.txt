add_subdirectory(demo/ledger)
add_subdirectory(inject)
outrider_layer(outrider_cli outrider_proxy outrider_node outrider_client outrider_ledger outrider_inject COLD)

outrider_embed(outrider_cli ../filters/idempotency/stores/postgres/schema.sql outrider::cli::kPostgresSchema)
outrider_embed(outrider_cli ../examples/idempotent.toml outrider::cli::tour::kKeysExample)
outrider_embed(outrider_cli ../examples/restart.toml outrider::cli::tour::kRestartExample)
outrider_embed(outrider_cli ../examples/health.toml outrider::cli::tour::kHealthExample)
outrider_embed(outrider_cli ../examples/batch.toml outrider::cli::tour::kBatchExample)
outrider_embed(outrider_cli ../examples/leader.toml outrider::cli::tour::kLeaderExample)
outrider_embed(outrider_cli ../examples/fleet.toml outrider::cli::tour::kFleetExample)
outrider_embed(outrider_cli ../examples/control/node.toml outrider::cli::tour::kControlPlaneExample)

# The linker keeps the first copy of each inline function. The hot objects come first, so the optimized copy
# is the one that it keeps.
get_property(hot_objects GLOBAL PROPERTY OUTRIDER_OBJECTS_hot)
add_executable(outrider ${hot_objects})
target_link_libraries(outrider PRIVATE outrider_cli)
