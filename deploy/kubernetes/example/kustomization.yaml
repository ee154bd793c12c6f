# Three replicas of a sample service, with sidecars that share idempotency keys:
#   kubectl apply -k deploy/kubernetes/example
#
# ledger.yaml is generated, as docs/kubernetes.md recommends for GitOps. In this directory, run:
#   outrider inject -f source --keys-secret ledger-keys >ledger.yaml
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [ledger.yaml, keys.yaml]
secretGenerator:
  # This URL has no password. Do not commit a URL that contains one.
  - { name: ledger-keys, literals: ["url=redis://ledger-keys:6379/0"] }
images:
  - { name: outrider, newName: outrider, newTag: 1.0.0-rc.3 }   # set newName to the image in your registry
