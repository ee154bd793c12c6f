add_subdirectory(telemetry/otlp)
outrider_layer(outrider_proxy outrider_filters outrider_idempotency outrider_otlp outrider_client outrider_kubernetes outrider_leadership outrider_mesh outrider_swim outrider_wal)

# The page for browsers is a part of the binary.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS admin/page/page.html)
file(READ admin/page/page.html PAGE)
configure_file(admin/page/page.h.in page/page.h @ONLY)
target_include_directories(outrider_proxy PRIVATE ${CMAKE_CURRENT_BINARY_DIR})
