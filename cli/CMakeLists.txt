add_subdirectory(demo/ledger)
add_subdirectory(inject)
outrider_layer(outrider_cli outrider_proxy outrider_node outrider_client outrider_ledger outrider_inject)

outrider_embed(outrider_cli ../filters/idempotency/postgres/schema.sql cli/postgres_schema.h outrider::cli::kPostgresSchema)

add_executable(outrider main.cc)
target_link_libraries(outrider PRIVATE outrider_cli)
# This code runs once for each command, so compile time matters more than speed.
target_compile_options(outrider_cli PRIVATE $<$<CONFIG:RelWithDebInfo>:-O1>)
target_compile_options(outrider PRIVATE $<$<CONFIG:RelWithDebInfo>:-O1>)
