# A three-node control plane (see docs/control-plane.md):  kubectl apply -k deploy/kubernetes
# The nodes wait for their Secret. Create it with `outrider secrets`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [control.yaml]
images:
  - { name: outrider, newName: outrider, newTag: 1.0.0-rc.3 }   # set newName to the image in your registry
