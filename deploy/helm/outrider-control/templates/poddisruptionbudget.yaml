apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: outrider-control
spec:
  maxUnavailable: 1                   # two of three are a majority
  selector:
    matchLabels: { app: outrider-control }
