# Three nodes of the quorum (docs/explanations/control.md):  kubectl apply -k deploy/kubernetes
# They wait for the Secret that `outrider secrets` prints.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [control.yaml]
images:
  - { name: outrider, newName: outrider, newTag: 0.8.0 }   # newName: where your cluster pulls it from
