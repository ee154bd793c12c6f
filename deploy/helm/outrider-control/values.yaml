# Create the Secret with `outrider secrets`. The chart does not create it, because Argo CD would regenerate it
# on every render.
# Object names and the number of nodes are fixed, because `outrider inject --control` depends on them.

# The Outrider image. Defaults to outrider:VERSION.
image: ""
imagePullSecrets: []

# The NetworkPolicy allows pods labeled `outrider-control-client: "true"`. `outrider inject` adds that label.
# If you list namespaces here, the pods must also be in one of them. Clients need the secret in either case.
clientNamespaces: []

# Enable this only while you repair a lost volume (docs/control-plane-operations.md), and disable it afterward.
# It makes a node without data wait to be added to the cluster again, so a new installation with `join: true`
# never starts. Nodes read this value only at startup.
join: false

# Enable mutual TLS in production (see docs/control-plane-operations.md). Changing these values restarts the nodes
# one at a time.
tls:
  # "optional" or "mutual". If empty, nodes, sidecars and `outrider ctl` use TLS with the secret as the key.
  # Switch a running control plane to "optional" first. Otherwise, the first node to restart stays unready.
  mode: ""
  # A Secret with tls.crt, tls.key and ca.crt, as written by cert-manager. Renewals do not require a restart.
  secretName: ""
  # The next two values apply only with "mutual".
  # The callers that may roll out config versions and add or remove nodes. An empty list allows all callers.
  operators: []
  # Maps each service and leadership group to the callers that may write its keys. Requires `operators`.
  services: {}

# The control plane keeps all of its data in memory. It rejects writes once the data exceeds a third of the
# memory limit, or 2 GiB.
resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 1Gi }

# Each node needs a volume of twice its memory limit, on a disk that syncs within milliseconds.
# Kubernetes does not allow you to change these two values after installation.
storage:
  size: 2Gi
  className: ""

nodeSelector: {}
tolerations: []
