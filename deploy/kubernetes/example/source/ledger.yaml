# `outrider ledger` is a sample bank that serves accounts and transfers over HTTP. It is unaware of the sidecar.
# Each replica keeps its own accounts in memory; a real service would use a database.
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
        # The address of your service. Use "127.0.0.1:3000" if it cannot listen on a Unix socket.
        outrider/upstream: "unix:/run/outrider/app.sock"
        prometheus.io/scrape: "true"
        prometheus.io/port: "9902"
    spec:
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: app
          image: outrider:1.0.0-rc.3
          args: ["ledger", "--listen", "unix:/run/outrider/app.sock"]   # only the sidecar can reach it
          volumeMounts:
            - { name: outrider-run, mountPath: /run/outrider }    # `outrider inject` adds this volume
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 128Mi }
          securityContext:
            runAsUser: 65532                      # same user as the sidecar, so it can write to the socket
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
