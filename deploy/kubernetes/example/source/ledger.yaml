# `outrider ledger`, an example application: accounts and transfers over HTTP. It knows nothing of its sidecar.
# Each replica keeps accounts of its own in memory, where a real application has a database.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ledger
  labels: { app: ledger }
spec:
  replicas: 3
  selector:
    matchLabels: { app: ledger }
  template:
    metadata:
      labels: { app: ledger }
      annotations:
        # Where the sidecar finds the application. Use "127.0.0.1:3000" if it cannot listen on a Unix socket.
        outrider/upstream: "unix:/run/outrider/app.sock"
        prometheus.io/scrape: "true"
        prometheus.io/port: "9902"
    spec:
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: app
          image: outrider:0.8.0
          args: ["ledger", "--listen", "unix:/run/outrider/app.sock"]   # only the sidecar can reach it
          volumeMounts:
            - { name: outrider-run, mountPath: /run/outrider }    # the sidecar brings this volume
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 128Mi }
          securityContext:
            runAsUser: 65532                      # the sidecar's user, who may therefore write to the socket
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
---
apiVersion: v1
kind: Service
metadata:
  name: ledger
spec:
  selector: { app: ledger }
  ports:
    - { name: http, port: 80, targetPort: outrider }        # the sidecar's port, by name
