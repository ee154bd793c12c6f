# Three ledgers whose sidecars share their idempotency keys:  kubectl apply -k deploy/kubernetes/example
#
# ledger.yaml is generated in this folder, as docs/recipes/kubernetes.md advises for GitOps:
#   outrider inject -f source --keys-secret ledger-keys >ledger.yaml
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [ledger.yaml, keys.yaml]
secretGenerator:
  # This URL has no password. Keep one that has a password out of Git.
  - { name: ledger-keys, literals: ["url=redis://ledger-keys:6379/0"] }
images:
  - { name: outrider, newName: outrider, newTag: 0.8.0 }   # newName: where your cluster pulls it from
