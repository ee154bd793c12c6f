# Lets the Prometheus Operator scrape the sidecars of all namespaces. Add the labels that your Prometheus's
# podMonitorSelector asks for. A sidecar's own file needs `status_listen`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: outrider
spec:
  jobLabel: outrider/service          # the alerting rules and the dashboard tell services apart by namespace and job
  namespaceSelector: { any: true }
  selector:
    matchLabels: { outrider/sidecar: "true" }
  podMetricsEndpoints:
    - { port: outrider-status, path: /metrics }
