pkg_check_modules(YAML REQUIRED IMPORTED_TARGET GLOBAL yaml-0.1)

# Embeds the sidecar's manifest, so that `outrider inject` adds the same container as kustomize.
set(sidecar ${CMAKE_SOURCE_DIR}/deploy/kubernetes/sidecar/sidecar.yaml)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${sidecar})
file(READ ${sidecar} text)
file(CONFIGURE OUTPUT sidecar_text.cc @ONLY CONTENT [[
#include "cli/inject/sidecar_text.h"
const char* const outrider::cli::kSidecarText = R"yaml(@text@)yaml";
]])

outrider_layer(outrider_inject outrider_config PkgConfig::YAML)
target_sources(outrider_inject PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/sidecar_text.cc)
