# The sidecar template. `outrider inject` embeds this file, and adapts the container and volumes to each
# workload. ../leader.yaml contains a copy; integration/kubernetes/test_manifests.py checks that they match.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template:
    metadata:
      labels: { outrider/sidecar: "true" }    # for ../monitoring/podmonitor.yaml
    spec:
      initContainers:
        - name: outrider
          image: outrider:1.0.0-rc.3
          restartPolicy: Always       # native sidecar: starts before your service and exits after it
          args: ["run", "-c", "/etc/outrider/sidecar.toml"]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: UPSTREAM          # where your service listens: host:port or unix:/path
              valueFrom: { fieldRef: { fieldPath: "metadata.annotations['outrider/upstream']" } }
            - name: OUTRIDER_PORT     # the container port named `outrider`
              value: "8080"
            - name: OUTRIDER_SOCKET   # admin socket for hooks and `kubectl exec`, regardless of the config
              value: /run/outrider/admin.sock
            - name: OUTRIDER_PROBE_PORT   # serves /ready and /live, regardless of the config
              value: "19902"
          ports:
            - { name: outrider, containerPort: 8080 }
            - { name: outrider-status, containerPort: 9902 }
          startupProbe:               # your service starts once this has succeeded
            # Istio would redirect an HTTP probe to its own proxy, which may not have started yet.
            exec: { command: ["outrider", "live"] }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 60
          readinessProbe:
            httpGet: { path: /ready, port: 19902 }
            periodSeconds: 2
            timeoutSeconds: 3
          livenessProbe:
            httpGet: { path: /live, port: 19902 }
            periodSeconds: 10
            timeoutSeconds: 3
          lifecycle:
            preStop:                  # runs when the pod is deleted, in parallel with your service's hook
              exec: { command: ["outrider", "drain", "--inbound"] }
          resources:                  # starting values: monitor process_resident_memory_bytes and CPU usage
            requests: { cpu: 100m, memory: 64Mi }
            # Outrider derives its number of workers and its default limits from these values.
            # Key stores get half of the memory.
            limits: { cpu: "1", memory: 256Mi }
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: outrider, mountPath: /etc/outrider, readOnly: true }
            - { name: outrider-run, mountPath: /run/outrider }
      volumes:
        - name: outrider
          configMap: { name: outrider }
        - name: outrider-run            # if your service listens on a Unix socket, mount this there too
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
