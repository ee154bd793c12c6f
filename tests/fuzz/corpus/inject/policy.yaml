apiVersion: argoproj.io/v1alpha1
kind: Rollout
metadata: { name: a }
spec:
  template:
    metadata: { labels: { app: a } }
    spec: { containers: [{ name: a, command: [a], ports: [{ name: a, containerPort: 80 }], resources: { limits: { cpu: 1, memory: 1Gi } } }] }
---
{ kind: Service, metadata: { name: a }, spec: { selector: { app: a }, ports: [{ port: 80, appProtocol: http }] } }
---
kind: NetworkPolicy
spec:
  podSelector: { matchExpressions: [{ key: app, operator: In, values: [a] }] }
  ingress: [{ ports: [{ port: 80 }] }, { ports: [{ port: 8080, endPort: 8090 }] }]
  egress: [{ to: [{ podSelector: {} }], ports: [{ port: 80 }] }, { ports: [{ port: 443 }, { port: 6379 }] }]
