# Three nodes of the quorum (docs/recipes/kubernetes.md). They wait for the Secret that `outrider secrets` prints.
# scripts/control-manifest generates this file from deploy/helm/outrider-control, so change the chart instead.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy                   # without TLS, a second defence beside the secret
metadata:
  name: outrider-control
spec:
  podSelector:
    matchLabels: { app: outrider-control }
  policyTypes: ["Ingress"]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app: outrider-control }
      ports:
        - { port: 2380 }
        - { port: 2379 }
    - from:
        - podSelector:                # sidecars and operators
            matchLabels: { outrider-control-client: "true" }
          namespaceSelector: {}
      ports:
        - { port: 2379 }
    - ports:                          # only metrics and probes
        - { port: 9902 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: outrider-control
spec:
  maxUnavailable: 1                   # two of three are a majority
  selector:
    matchLabels: { app: outrider-control }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: outrider-control
data:
  # In TOML, \u0024 is a dollar sign. Written so, the variables survive envsubst and Flux's substitution.
  control.toml: |
    [control]
    name        = "\u0024{POD_NAME:-outrider-control-0}"
    data        = "/var/lib/outrider/control"
    api_listen  = "[::]:2379"         # IPv4 and IPv6
    peer_listen = "[::]:2380"
    secret      = "\u0024{OUTRIDER_CONTROL_SECRET}"
    [control.peers]                   # names of the headless Service, the same in every pod
    outrider-control-0 = "outrider-control-0.outrider-control:2380"
    outrider-control-1 = "outrider-control-1.outrider-control:2380"
    outrider-control-2 = "outrider-control-2.outrider-control:2380"
    [admin]
    listen = "[::]:9902"              # kubelet, Prometheus
---
apiVersion: v1
kind: Service
metadata:
  name: outrider-control              # for the nodes: an address for each pod, also before it is ready
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: outrider-control }
  ports:
    - { name: peer, port: 2380 }
    - { name: api, port: 2379 }
---
apiVersion: v1
kind: Service
metadata:
  name: outrider-control-api          # for clients that know one address: any node accepts any request
spec:
  selector: { app: outrider-control }
  ports:
    - { name: api, port: 2379, targetPort: api }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: outrider-control
  labels: { app: outrider-control }
spec:
  serviceName: outrider-control
  # This must equal the number of peers. Changing it adds or removes no member (docs/recipes/quorum-nodes.md).
  replicas: 3
  podManagementPolicy: Parallel       # the first pod is ready only when a second runs. An update still goes one by one
  selector:
    matchLabels: { app: outrider-control }
  template:
    metadata:
      labels: { app: outrider-control }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9902"
        prometheus.io/path: /metrics
    spec:
      terminationGracePeriodSeconds: 20   # SIGTERM transfers leadership and exits within 5 s
      topologySpreadConstraints:          # one pod for each machine, if there are enough machines
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor         # tainted machines do not count
          labelSelector:
            matchLabels: { app: outrider-control }
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: outrider
          image: outrider:0.8.0
          args: ["control", "-c", "/etc/outrider/control.toml"]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: OUTRIDER_CONTROL_SECRET
              valueFrom: { secretKeyRef: { name: outrider-control, key: secret } }
          ports:
            - { name: api, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: status, containerPort: 9902 }
          startupProbe:                   # the node listens when it has read its log and its snapshot
            httpGet: { path: /live, port: status }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 150
          readinessProbe:                 # not /health: the next pod may stop only when this one reaches the others
            httpGet: { path: /ready, port: status }
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:                  # not /ready: without a majority no restart helps
            httpGet: { path: /live, port: status }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsUser: 65532
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/outrider, readOnly: true }
            - { name: data, mountPath: /var/lib/outrider }
      volumes:
        - name: configuration
          configMap: { name: outrider-control }
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: 2Gi }
