# The example's ledger, whose sidecars take versions from the quorum (docs/recipes/rollouts.md):
#   kubectl apply -k deploy/kubernetes && kubectl apply -k deploy/kubernetes/rollouts
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../example]
configMapGenerator:
  # Without a hash in its name, a changed ConfigMap restarts no pod.
  - { name: outrider, behavior: replace, files: [sidecar.toml], options: { disableNameSuffixHash: true } }
patches:
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: ledger
      spec:
        template:
          metadata:
            labels: { outrider-control-client: "true" }   # may reach the quorum
          spec:
            initContainers:
              - name: outrider
                env:
                  - name: OUTRIDER_CONTROL_SECRET
                    valueFrom: { secretKeyRef: { name: outrider-control, key: secret } }
                volumeMounts:
                  - { name: outrider-state, mountPath: /var/lib/outrider }
            volumes:
              - name: outrider-state                      # outlives a crashed sidecar
                emptyDir: { sizeLimit: 16Mi }
