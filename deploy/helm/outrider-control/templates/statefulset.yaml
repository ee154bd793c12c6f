{{- $tls := .Values.tls -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: outrider-control
  labels: { app: outrider-control }
spec:
  serviceName: outrider-control
  # Must equal the number of peers. Changing it does not add or remove Raft members
  # (see docs/control-plane-operations.md).
  replicas: 3
  # The first pod cannot become ready until a second one runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: outrider-control }
  template:
    metadata:
      labels: { app: outrider-control }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9902"
        prometheus.io/path: /metrics
        {{- if $tls.mode }}
        # Nodes read their config file only at startup, so restart the pods when these values change.
        checksum/tls: {{ toJson $tls | sha256sum | quote }}
        {{- end }}
    spec:
      terminationGracePeriodSeconds: 20   # on SIGTERM, a node transfers leadership and exits within 5 s
      topologySpreadConstraints:          # one pod per machine, if there are enough machines
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor         # tainted machines do not count
          labelSelector:
            matchLabels: { app: outrider-control }
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: outrider
          image: {{ include "outrider-control.image" . }}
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
          startupProbe:                   # a node listens only after it has loaded its log and snapshot
            httpGet: { path: /live, port: status }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 150
          readinessProbe:                 # not /health: an update must wait until this node reaches its peers
            httpGet: { path: /ready, port: status }
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:                  # not /ready: restarting does not help when the majority is lost
            httpGet: { path: /live, port: status }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsUser: 65532
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: configuration, mountPath: /etc/outrider, readOnly: true }
            - { name: data, mountPath: /var/lib/outrider }
            {{- if $tls.mode }}
            - { name: identity, mountPath: /run/identity, readOnly: true }
            {{- end }}
      volumes:
        - name: configuration
          configMap: { name: outrider-control }
        {{- if $tls.mode }}
        - name: identity
          secret:
            secretName: {{ required "tls.mode needs tls.secretName" $tls.secretName | quote }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: {{ .Values.storage.size }} }
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
