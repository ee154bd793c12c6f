# A value for kustomization.yaml. This object never reaches the cluster.
apiVersion: outrider/v1
kind: OutriderPause
metadata:
  name: pause
  annotations: { config.kubernetes.io/local-config: "true" }
sleep: { seconds: 10 }
