# Three ledgers whose sidecars share their idempotency keys:  kubectl apply -k deploy/kubernetes/example
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [ledger.yaml, keys.yaml]
components: [../sidecar]
configMapGenerator:
  - { name: outrider, files: [sidecar.toml] }
images:
  - { name: outrider, newName: outrider, newTag: 0.3.0 }   # newName: where your cluster pulls it from
