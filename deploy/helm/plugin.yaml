# Helm 4 requires post-renderers to be plugins (see docs/inject.md). To install this one, run:
#   helm plugin install deploy/helm
apiVersion: v1
type: postrenderer/v1
name: outrider
version: 1.0.0
runtime: subprocess
runtimeConfig:
  platformCommand:
    - command: outrider
