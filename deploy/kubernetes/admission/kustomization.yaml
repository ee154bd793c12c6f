# For Kubernetes 1.36 and newer:  kubectl apply -k deploy/kubernetes/admission
# It concerns only namespaces with the label `outrider: sidecar`; docs/recipes/kubernetes.md says what else they need.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [policy.yaml]
