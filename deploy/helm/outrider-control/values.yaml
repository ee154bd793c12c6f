# The chart makes no Secret, because Argo CD would renew it at each rendering. `outrider secrets` prints it.
# The objects' names and the number of nodes are fixed, because `outrider inject --control` relies on them.

# Where your cluster pulls outrider from. The default is outrider:VERSION.
image: ""
imagePullSecrets: []

# The NetworkPolicy admits pods with the label `outrider-control-client: "true"`, which inject adds.
# Unless this list is empty, these pods must also be in one of its namespaces. Each client needs the secret.
clientNamespaces: []

# Set this only while you repair a lost volume (docs/recipes/quorum-nodes.md), and unset it afterwards. A node without
# data then waits to be added again, so a new installation with this value never starts. A node reads it at its start.
join: false

# Production needs TLS (docs/recipes/quorum-tls.md). A change of these values restarts the nodes one by one.
tls:
  # The mode is "optional" or "mutual"; the empty mode turns TLS off.
  # A running quorum must pass through "optional", or its first restarted node stays unready.
  mode: ""
  # The Secret has tls.crt, tls.key and ca.crt, as cert-manager writes them. A renewal needs no restart.
  secretName: ""
  # The next two values apply only with "mutual".
  # Only these callers may roll out versions and change members. With an empty list, all callers may.
  operators: []
  # This maps each service and leadership group to the callers that may write its keys. It needs `operators`.
  services: {}

# All keys are in memory. The quorum refuses writes above a third of the memory limit, or above 2 GiB.
resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 1Gi }

# Each node needs twice its memory limit, on a disk that syncs in milliseconds.
# Kubernetes refuses to change these two values after the installation.
storage:
  size: 2Gi
  className: ""

nodeSelector: {}
tolerations: []
