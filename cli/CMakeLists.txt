add_subdirectory(demo/ledger)
add_subdirectory(inject)
outrider_layer(outrider_cli outrider_proxy outrider_node outrider_client outrider_ledger outrider_inject)

set(schema ${CMAKE_SOURCE_DIR}/filters/idempotency/postgres/schema.sql)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${schema})
file(READ ${schema} text)
file(CONFIGURE OUTPUT postgres_schema.cc @ONLY CONTENT [[
#include "cli/postgres_schema.h"
const char* const outrider::cli::kPostgresSchema = R"sql(@text@)sql";
]])
target_sources(outrider_cli PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/postgres_schema.cc)

add_executable(outrider main.cc)
target_link_libraries(outrider PRIVATE outrider_cli)
# This code runs once for each command, so compile time matters more than speed.
target_compile_options(outrider_cli PRIVATE $<$<CONFIG:RelWithDebInfo>:-O1>)
target_compile_options(outrider PRIVATE $<$<CONFIG:RelWithDebInfo>:-O1>)
