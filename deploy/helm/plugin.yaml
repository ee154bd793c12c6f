# Helm 4 runs a post-renderer only as a plugin (docs/recipes/inject.md):  helm plugin install deploy/helm
apiVersion: v1
type: postrenderer/v1
name: outrider
version: 1.0.0
runtime: subprocess
runtimeConfig:
  platformCommand:
    - command: outrider
