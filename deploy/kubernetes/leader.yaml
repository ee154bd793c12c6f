# Leader election with two replicas, of which only the leader may write (see docs/leader-election.md):
#   kubectl apply -f deploy/kubernetes/leader.yaml
# The election uses the Lease `ledger`, which the first replica creates.
# Replace the `app` container with your own.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ledger
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ledger
rules:
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    resourceNames: ["ledger"]
    verbs: ["get", "watch", "create", "update"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ledger
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: ledger }
subjects:
  - { kind: ServiceAccount, name: ledger }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ledger-sidecar
data:
  sidecar.toml: |
    [node]
    name    = "${POD_NAME:-}"
    address = "${POD_IP}"             # the other replica forwards requests to this address

    [admin]
    status_listen = "[::]:9902"       # for Prometheus; [::] is IPv4 and IPv6

    [leadership.ledger]
    backend = "kubernetes"

    [[listener]]
    name   = "inbound"
    listen = "[::]:${OUTRIDER_PORT:-8080}"

    [[route]]
    listener     = "inbound"
    cluster      = "app"
    leader_guard = "ledger"

    [[cluster]]
    name      = "app"
    endpoints = ["${UPSTREAM:-127.0.0.1:3000}"]
    health    = { path = "/healthz" }
---
apiVersion: v1
kind: Service
metadata:
  name: ledger                        # any pod accepts any request
spec:
  selector: { app: ledger }
  ports:
    - { name: http, port: 80, targetPort: outrider }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ledger
spec:
  maxUnavailable: 1                   # if the leader is evicted, another replica must take over
  selector:
    matchLabels: { app: ledger }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ledger
spec:
  replicas: 2
  selector:
    matchLabels: { app: ledger }
  template:
    metadata:
      labels: { app: ledger, outrider/sidecar: "true", outrider/service: ledger }
      annotations:
        outrider/upstream: "127.0.0.1:3000"
    spec:
      serviceAccountName: ledger
      terminationGracePeriodSeconds: 40
      containers:
        - name: app
          image: outrider:1.0.0-rc.3
          args: ["ledger"]            # a sample service that listens on loopback
          lifecycle:
            preStop: { sleep: { seconds: 10 } }   # keep serving until leadership is handed over
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 128Mi }
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
            seccompProfile: { type: RuntimeDefault }
      # The rest is a copy of sidecar/sidecar.yaml that uses this file's ConfigMap.
      initContainers:
        - name: outrider
          image: outrider:1.0.0-rc.3
          restartPolicy: Always       # native sidecar: starts before your service and exits after it
          args: ["run", "-c", "/etc/outrider/sidecar.toml"]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: UPSTREAM          # where your service listens: host:port or unix:/path
              valueFrom: { fieldRef: { fieldPath: "metadata.annotations['outrider/upstream']" } }
            - name: OUTRIDER_PORT     # the container port named `outrider`
              value: "8080"
            - name: OUTRIDER_SOCKET   # admin socket for hooks and `kubectl exec`, regardless of the config
              value: /run/outrider/admin.sock
            - name: OUTRIDER_PROBE_PORT   # serves /ready and /live, regardless of the config
              value: "19902"
          ports:
            - { name: outrider, containerPort: 8080 }
            - { name: outrider-status, containerPort: 9902 }
          startupProbe:               # your service starts once this has succeeded
            # Istio would redirect an HTTP probe to its own proxy, which may not have started yet.
            exec: { command: ["outrider", "live"] }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 60
          readinessProbe:
            httpGet: { path: /ready, port: 19902 }
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:
            httpGet: { path: /live, port: 19902 }
            periodSeconds: 10
            timeoutSeconds: 3
          lifecycle:
            preStop:                  # runs when the pod is deleted, in parallel with your service's hook
              exec: { command: ["outrider", "drain", "--inbound"] }
          resources:                  # starting values: monitor process_resident_memory_bytes and CPU usage
            requests: { cpu: 100m, memory: 64Mi }
            # Outrider derives its number of workers and its default limits from these values.
            # Key stores get half of the memory.
            limits: { cpu: "1", memory: 256Mi }
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: outrider, mountPath: /etc/outrider, readOnly: true }
            - { name: outrider-run, mountPath: /run/outrider }
      volumes:
        - name: outrider
          configMap: { name: ledger-sidecar }
        - name: outrider-run            # if your service listens on a Unix socket, mount this there too
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
