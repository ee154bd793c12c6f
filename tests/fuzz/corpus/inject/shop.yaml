apiVersion: apps/v1
kind: Deployment
metadata: { name: shop, namespace: a }
spec:
  replicas: 2
  template:
    metadata:
      labels:
        app: shop
    spec:
      serviceAccountName: default
      containers:
      - name: app
        command: [serve]
        ports:
        - name: http
          containerPort: 8080
        - { name: admin, containerPort: 9901 }
        readinessProbe: &probe
          httpGet: { path: /up, port: http, httpHeaders: [{ name: Host, value: a }] }
        livenessProbe: *probe
        lifecycle: { preStop: { sleep: { seconds: 2 } } }
---
kind: Service
spec:
  selector: { app: shop }
  ports:
  - { port: 80, targetPort: http }
  - port: 8080
---
kind: ConfigMap
metadata: { name: own }
data:
  sidecar.toml: |
    listener = [{ name = "in", listen = "[::]:${OUTRIDER_PORT}" }]
    route = [{ listener = "in", cluster = "app" }]
    cluster = [{ name = "app", endpoints = ["${UPSTREAM}"] }]
    admin.listen = "127.0.0.1:1"
