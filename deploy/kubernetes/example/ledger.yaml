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
      labels: { app: ledger, outrider/sidecar: "true", outrider/service: ledger }
      annotations:
        # The address of your service. Use "127.0.0.1:3000" if it cannot listen on a Unix socket.
        outrider/upstream: "unix:/run/outrider/app.sock"
        prometheus.io/scrape: "true"
        prometheus.io/port: "9902"
        outrider/config: |
          # `outrider inject` updates this file until you edit it. Checksum: 54008605
          # \u0024 is a dollar sign that envsubst and Flux leave alone.
          [node]
          name    = "\u0024{POD_NAME}"
          address = "\u0024{POD_IP}"
          service = "\u0024{POD_NAMESPACE:-default}.ledger"

          [admin]
          listen        = "127.0.0.1:9901"
          status_listen = "[::]:9902"

          [drain]
          delay   = "5s"

          [[listener]]
          name   = "inbound"
          listen = "[::]:8080"
          pass_forwarded = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "127.0.0.0/8", "fc00::/7", "::1/128"]

          [[route]]
          name         = "app"
          listener     = "inbound"
          cluster      = "app"
          observe_duplicates = true
          idempotency  = { store = "keys" }

          [[cluster]]
          name      = "app"
          endpoints = ["\u0024{UPSTREAM:-unix:/run/outrider/app.sock}"]

          [store.keys]
          url = "\u0024{KEYS_URL}"
          password_file = "/run/outrider-keys/url"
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
          lifecycle: { preStop: { sleep: { seconds: 10 } } }
      initContainers:
        - name: outrider
          image: outrider:1.0.0-rc.3
          restartPolicy: Always
          args: [run, "-c", /etc/outrider/sidecar.toml]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - name: UPSTREAM
              valueFrom: { fieldRef: { fieldPath: "metadata.annotations['outrider/upstream']" } }
            - { name: OUTRIDER_PORT, value: "8080" }
            - { name: OUTRIDER_SOCKET, value: /run/outrider/admin.sock }
            - { name: OUTRIDER_PROBE_PORT, value: "19902" }
            - { name: SERVICE_NAME, value: ledger }
            - { name: KEYS_URL, valueFrom: { secretKeyRef: { name: ledger-keys, key: url } } }
          ports:
            - { name: outrider, containerPort: 8080 }
            - { name: outrider-status, containerPort: 9902 }
          startupProbe:
            exec: { command: [outrider, live] }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 60
          readinessProbe: { httpGet: { path: /ready, port: 19902 }, periodSeconds: 2, timeoutSeconds: 3 }
          livenessProbe: { httpGet: { path: /live, port: 19902 }, periodSeconds: 10, timeoutSeconds: 3 }
          lifecycle: { preStop: { exec: { command: [outrider, drain, "--inbound"] } } }
          resources:
            requests: { cpu: "100m", memory: "64Mi" }
            limits: { cpu: "1", memory: "256Mi" }
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: outrider, mountPath: /etc/outrider, readOnly: true }
            - { name: outrider-run, mountPath: /run/outrider }
            - { name: outrider-keys, mountPath: /run/outrider-keys, readOnly: true }
      volumes:
        - name: outrider
          downwardAPI:
            items:
              - path: sidecar.toml
                fieldRef: { fieldPath: "metadata.annotations['outrider/config']" }
        - { name: outrider-run, emptyDir: { medium: Memory, sizeLimit: "1Mi" } }
        - name: outrider-keys
          secret:
            secretName: ledger-keys
            items:
              - { key: url, path: url }
      terminationGracePeriodSeconds: 40
---
apiVersion: v1
kind: Service
metadata:
  name: ledger
spec:
  selector: { app: ledger }
  ports:
    - { name: http, port: 80, targetPort: outrider }        # the sidecar's port, by name
