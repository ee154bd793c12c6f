# Adds the sidecar to every Deployment with the label `outrider: sidecar`. The sidecar reads its configuration from a
# ConfigMap named outrider, which your kustomization makes: ../example shows how.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: sidecar.yaml
    target: { kind: Deployment, labelSelector: outrider=sidecar }
# New requests come for some seconds after a pod was deleted, so the application pauses before it gets SIGTERM.
# kustomize cannot see whether a container has a preStop hook: the label `outrider/pre-stop: own` says so.
resources: [pause.yaml]
replacements:
  - source: { kind: OutriderPause, fieldPath: sleep }
    targets:
      - select: { kind: Deployment, labelSelector: "outrider=sidecar,outrider/pre-stop!=own" }
        fieldPaths: [spec.template.spec.containers.*.lifecycle.preStop.sleep]
        options: { create: true }
