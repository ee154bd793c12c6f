# Restores one volume of the control plane from a backup. Follow "Restore on Kubernetes" in
# docs/control-plane-operations.md.
apiVersion: v1
kind: Pod
metadata: { name: restore-0 }
spec:
  restartPolicy: Never
  securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
  initContainers:
    - name: backup
      image: busybox:1.36
      command: ["sh", "-c", "cd /var/lib/outrider; until [ -f /backup/snap ]; do sleep 1; done; [ ! -d control ] || mv control old.`date +%s`"]
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } }
      volumeMounts: [{ name: data, mountPath: /var/lib/outrider }, { name: backup, mountPath: /backup }]
  containers:
    - name: restore
      image: registry.example/outrider:1.0.0-rc.3
      args: ["ctl", "snapshot", "restore", "/backup/snap", "--config=/etc/outrider/control.toml", "--revision=N"]
      env:
        - { name: POD_NAME, value: outrider-control-0 }
        - { name: OUTRIDER_CONTROL_SECRET, valueFrom: { secretKeyRef: { name: outrider-control, key: secret } } }
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } }
      volumeMounts:
        - { name: data, mountPath: /var/lib/outrider }
        - { name: configuration, mountPath: /etc/outrider }
        - { name: backup, mountPath: /backup }
  volumes:
    - { name: backup, emptyDir: {} }
    - name: data
      persistentVolumeClaim: { claimName: data-outrider-control-0 }
    - name: configuration
      configMap: { name: outrider-control }
