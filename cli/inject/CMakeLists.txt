outrider_layer(outrider_inject outrider_config PkgConfig::YAML COLD)

# Embeds the template of the container that `outrider inject` adds.
outrider_embed(outrider_inject ../../deploy/kubernetes/sidecar/sidecar.yaml outrider::cli::kSidecarText)
