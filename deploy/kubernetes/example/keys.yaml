# The Redis server that stores the example's idempotency keys (see docs/redis.md).
# While it is down, requests with an idempotency key get 503 and are not executed.
apiVersion: v1
kind: Service
metadata:
  name: ledger-keys                   # not headless, so the address survives replacing the pod
spec:
  selector: { app: ledger-keys }
  ports:
    - { name: redis, port: 6379 }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy                   # this Redis has no password, so only the ledger's pods may reach it
metadata:
  name: ledger-keys
spec:
  podSelector:
    matchLabels: { app: ledger-keys }
  policyTypes: ["Ingress"]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app: ledger }
      ports:
        - { port: 6379 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ledger-keys
spec:
  serviceName: ledger-keys
  replicas: 1                         # a second Redis would not have the first one's keys
  selector:
    matchLabels: { app: ledger-keys }
  template:
    metadata:
      labels: { app: ledger-keys, outrider: none }
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        fsGroup: 999
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: redis
          image: redis:7
          command: ["redis-server"]
          args:
            - --dir
            - /data
            - --appendonly
            - "yes"
            - --appendfsync           # write each key to disk before its request is executed
            - always
            - --save
            - ""
            - --maxmemory             # above this limit, reject new keys instead of evicting old ones
            - 256mb
            - --maxmemory-policy
            - noeviction
            - --protected-mode
            - "no"
          ports:
            - { name: redis, containerPort: 6379 }
          readinessProbe:
            tcpSocket: { port: redis }
            periodSeconds: 1
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 640Mi }   # rewriting the append-only file can double memory usage
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: 2Gi }
