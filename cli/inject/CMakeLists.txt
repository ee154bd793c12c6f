pkg_check_modules(YAML REQUIRED IMPORTED_TARGET GLOBAL yaml-0.1)
outrider_layer(outrider_inject outrider_config PkgConfig::YAML COLD)

# Embeds the sidecar's manifest, so that `outrider inject` adds the same container as kustomize.
outrider_embed(outrider_inject ../../deploy/kubernetes/sidecar/sidecar.yaml outrider::cli::kSidecarText)
