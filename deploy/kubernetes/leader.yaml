# Three instances of a service, of which one may write (docs/leadership.md). Replace the container `app` by yours, and the secret.
apiVersion: v1
kind: Secret
metadata:
  name: ledger-sidecar
stringData:
  sidecar.toml: |
    [node]                            # the name defaults to the pod's
    name  = "${POD_NAME:-ledger-0}"
    state = "/var/lib/outrider"

    [admin]
    status_listen = "0.0.0.0:9902"    # kubelet, Prometheus

    [leadership.ledger]
    secret = "replace this by 32 or more random characters"

    [leadership.ledger.members]       # names of the headless Service, the same in every pod
    ledger-0 = "ledger-0.ledger-members:7946"
    ledger-1 = "ledger-1.ledger-members:7946"
    ledger-2 = "ledger-2.ledger-members:7946"

    [[listener]]
    name   = "inbound"
    listen = "0.0.0.0:8080"

    [[route]]
    listener     = "inbound"
    cluster      = "app"
    leader_guard = "ledger"

    [[cluster]]
    name      = "app"
    endpoints = ["127.0.0.1:3000"]
    health    = { path = "/healthz" }
---
apiVersion: v1
kind: Service
metadata:
  name: ledger-members                # for the sidecars: an address for each pod, also before it is ready
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: ledger }
  ports:
    - { name: members, port: 7946, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: ledger                        # for clients: any pod accepts any request
spec:
  selector: { app: ledger }
  ports:
    - { port: 80, targetPort: outrider }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ledger
spec:
  serviceName: ledger-members
  replicas: 3                         # as many as there are members
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: ledger }
  template:
    metadata:
      labels: { app: ledger }
    spec:
      terminationGracePeriodSeconds: 40   # longer than drain.delay + drain.timeout
      securityContext: { runAsNonRoot: true, runAsUser: 65532 }
      initContainers:
        - name: outrider
          image: outrider:0.1.0
          restartPolicy: Always       # a sidecar: starts before the application and exits after it
          args: ["run", "-c", "/etc/outrider/sidecar.toml"]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          ports:
            - { name: outrider, containerPort: 8080 }
            - { name: members, containerPort: 7946, protocol: UDP }
            - { name: status, containerPort: 9902 }
          readinessProbe:             # 503 until this member votes (`lease` + 5 %), and while it cannot reach its leader
            httpGet: { path: /ready, port: status }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /live, port: status }
          lifecycle:
            preStop:
              exec: { command: ["outrider", "drain"] }
          volumeMounts:
            - { name: config, mountPath: /etc/outrider, readOnly: true }
            - { name: state, mountPath: /var/lib/outrider }
      containers:
        - name: app
          image: outrider:0.1.0
          args: ["ledger"]            # an example application, on loopback
      volumes:
        - name: config
          secret: { secretName: ledger-sidecar }
        - name: state
          emptyDir: {}                # outlives the container, not the pod
