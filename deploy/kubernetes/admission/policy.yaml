# Adds the sidecar to each new pod of a namespace with the label `outrider: sidecar`. The API server does it by itself:
# there is no webhook. Pods with the label `outrider: none` are left alone.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: outrider
spec:
  paramKind: { apiVersion: v1, kind: ConfigMap }
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: ["v1"], operations: ["CREATE"], resources: ["pods"] }
  matchConditions:
    - name: has-no-outrider             # neither as a sidecar nor as a node of the quorum
      expression: >-
        object.spec.containers.all(c, c.name != "outrider") &&
        (!has(object.spec.initContainers) || object.spec.initContainers.all(c, c.name != "outrider"))
    - name: has-its-own-network         # otherwise the sidecar would take ports of the host
      expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
  failurePolicy: Fail
  reinvocationPolicy: Never
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        # This is the container of ../sidecar/sidecar.yaml: after a change there, tests/kubernetes prints the new text.
        # CEL's maps hold values of one type, hence dyn().
        expression: |
          (has(object.spec.initContainers) ? [] : [JSONPatch{op: "add", path: "/spec/initContainers", value: []}]) +
          (has(object.spec.volumes) ? [] : [JSONPatch{op: "add", path: "/spec/volumes", value: []}]) +
          (has(object.spec.volumes) && object.spec.volumes.exists(v, v.name == "outrider-run") ? [] :
           [JSONPatch{op: "add", path: "/spec/volumes/-", value: {"name": dyn("outrider-run"), "emptyDir": dyn({"medium": dyn("Memory"), "sizeLimit": dyn("1Mi")})}}]) +
          [JSONPatch{op: "add", path: "/spec/volumes/-", value: {"name": dyn("outrider"), "configMap": dyn({"name": dyn("outrider")})}},
           JSONPatch{op: "add", path: "/spec/initContainers/0", value: {
            "name": dyn("outrider"),
            "image": dyn(params.data.image),
            "restartPolicy": dyn("Always"),
            "args": dyn(["run", "-c", "/etc/outrider/sidecar.toml"]),
            "env": dyn([{"name": dyn("POD_NAME"), "valueFrom": dyn({"fieldRef": dyn({"fieldPath": dyn("metadata.name")})})}, {"name": dyn("POD_IP"), "valueFrom": dyn({"fieldRef": dyn({"fieldPath": dyn("status.podIP")})})}, {"name": dyn("UPSTREAM"), "valueFrom": dyn({"fieldRef": dyn({"fieldPath": dyn("metadata.annotations['outrider/upstream']")})})}, {"name": dyn("OUTRIDER_PORT"), "value": dyn("8080")}, {"name": dyn("OUTRIDER_SOCKET"), "value": dyn("/run/outrider/admin.sock")}]),
            "ports": dyn([{"name": dyn("outrider"), "containerPort": dyn(8080)}, {"name": dyn("outrider-status"), "containerPort": dyn(9902)}]),
            "startupProbe": dyn({"exec": dyn({"command": dyn(["outrider", "live"])}), "periodSeconds": dyn(1), "timeoutSeconds": dyn(3), "failureThreshold": dyn(60)}),
            "readinessProbe": dyn({"exec": dyn({"command": dyn(["outrider", "ready"])}), "periodSeconds": dyn(2), "timeoutSeconds": dyn(3)}),
            "livenessProbe": dyn({"exec": dyn({"command": dyn(["outrider", "live"])}), "periodSeconds": dyn(10), "timeoutSeconds": dyn(3)}),
            "lifecycle": dyn({"preStop": dyn({"exec": dyn({"command": dyn(["outrider", "drain", "--inbound"])})})}),
            "resources": dyn({"requests": dyn({"cpu": dyn("100m"), "memory": dyn("64Mi")}), "limits": dyn({"cpu": dyn("1"), "memory": dyn("256Mi")})}),
            "securityContext": dyn({"runAsNonRoot": dyn(true), "runAsUser": dyn(65532), "allowPrivilegeEscalation": dyn(false), "readOnlyRootFilesystem": dyn(true), "capabilities": dyn({"drop": dyn(["ALL"])}), "seccompProfile": dyn({"type": dyn("RuntimeDefault")})}),
            "volumeMounts": dyn([{"name": dyn("outrider"), "mountPath": dyn("/etc/outrider"), "readOnly": dyn(true)}, {"name": dyn("outrider-run"), "mountPath": dyn("/run/outrider")}])
          }}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: outrider
spec:
  policyName: outrider
  paramRef: { name: outrider, parameterNotFoundAction: Deny }   # the ConfigMap of the pod's namespace
  matchResources:
    namespaceSelector:
      matchLabels: { outrider: sidecar }
    objectSelector:
      matchExpressions:
        - { key: outrider, operator: NotIn, values: ["none"] }
