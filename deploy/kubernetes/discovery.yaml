# Lets the sidecars of one service account use `discover = "kubernetes:SERVICE:PORT"`.
# Apply it in the namespace of the Service that they call. Kubernetes cannot limit the rule to one Service.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: outrider-discovery
rules:
  - apiGroups: ["discovery.k8s.io"]
    resources: ["endpointslices"]
    verbs: ["list", "watch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: outrider-discovery
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: outrider-discovery
subjects:
  # Name the callers' service account, and add `namespace` if they run in another one.
  - kind: ServiceAccount
    name: ledger
