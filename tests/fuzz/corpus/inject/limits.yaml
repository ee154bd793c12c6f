apiVersion: apps/v1
kind: Deployment
metadata: { name: a }
spec:
  strategy: { rollingUpdate: { maxSurge: 50% } }
  template:
    metadata:
      annotations: { outrider/cpu-limit: 500m, prometheus.io/scrape: "true" }
    spec:
      containers:
        - { name: a, ports: [{ name: http, containerPort: 80 }], resources: { limits: { cpu: 1 } } }
---
kind: HorizontalPodAutoscaler
spec: { scaleTargetRef: { name: a }, maxReplicas: 4 }
---
kind: LimitRange
spec: { limits: [{ type: Container, max: { memory: 1Gi } }] }
---
kind: ResourceQuota
spec: { hard: { cpu: 9, count/roles.a: 1 }, scopes: [NotBestEffort] }
---
kind: PodMonitor
spec: { podMetricsEndpoints: [{ port: http, path: /aaaa }] }
