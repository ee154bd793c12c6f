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
      expression: (object.spec.containers + object.spec.?initContainers.orValue([])).all(c, c.name != "outrider")
    - name: has-its-own-network         # otherwise the sidecar would take ports of the host
      expression: "!object.spec.?hostNetwork.orValue(false)"
    - name: is-no-database              # nor a broker
      expression: |
        object.metadata.?annotations["outrider/upstream"].hasValue() ||
        !object.spec.containers.exists(c, c.?ports.orValue([]).exists(p,
          p.containerPort in [1433, 1883, 2181, 3306, 4222, 5432, 5672, 6379, 6432, 9042, 9092, 11211, 26379, 27017])) ||
        object.spec.containers.exists(c, c.?ports.orValue([]).exists(p, p.?name.orValue("") == "http"))
  failurePolicy: Fail
  reinvocationPolicy: Never
  variables:
    - name: declared                    # the TCP ports, in a list for each container
      expression: |
        (object.spec.containers + object.spec.?initContainers.orValue([])).map(c, c.?ports.orValue([]).filter(p, p.protocol == "TCP"))
    - name: upstream                    # the annotation, the port named http, or the first one that is not for operators
      expression: |
        object.metadata.?annotations["outrider/upstream"].orValue("localhost:" + string((
          variables.declared.map(ports, ports.map(p, p.?name.orValue("") == "http", p.containerPort)) +
          variables.declared.map(ports, ports.map(p,
            !p.?name.orValue("").matches("(^|-)(metrics|prometheus|prom|exporter|debug|pprof|jmx)(-|$)"), p.containerPort)) +
          [[3000]]).filter(numbers, size(numbers) > 0)[0][0]))
    - name: port                        # 8080, or the next higher port that the pod does not use
      expression: |
        [8080, 8081, 8082, 8083, 8084, 8085, 8086, 8087, 8088, 8089, 8090, 8091, 8092, 8093, 8094, 8095]
          .filter(n, variables.declared.all(ports, ports.all(p, p.containerPort != n)) && !variables.upstream.endsWith(":" + string(n)))[0]
    - name: unhooked                    # these containers get a pause: new requests come for some seconds after a deletion
      expression: object.spec.containers.transformList(i, c, !c.?lifecycle.preStop.hasValue(), i)
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        # The container is that of ../sidecar/sidecar.yaml; integration/kubernetes/test_manifests.py compares them.
        # It is one mutation, because a later one would see the changed pod. CEL's maps hold values of one type, hence dyn().
        expression: |
          variables.unhooked.map(i, has(object.spec.containers[i].lifecycle)
            ? JSONPatch{op: "add", path: "/spec/containers/" + string(i) + "/lifecycle/preStop", value: {"sleep": {"seconds": 10}}}
            : JSONPatch{op: "add", path: "/spec/containers/" + string(i) + "/lifecycle", value: {"preStop": {"sleep": {"seconds": 10}}}}) +
          (size(variables.unhooked) == 0 ? [] :
           [JSONPatch{op: "add", path: "/spec/terminationGracePeriodSeconds", value: object.spec.terminationGracePeriodSeconds + 10}]) +
          (has(object.metadata.annotations) ? [] : [JSONPatch{op: "add", path: "/metadata/annotations", value: {}}]) +
          (has(object.metadata.labels) ? [] : [JSONPatch{op: "add", path: "/metadata/labels", value: {}}]) +
          (has(object.spec.initContainers) ? [] : [JSONPatch{op: "add", path: "/spec/initContainers", value: []}]) +
          (has(object.spec.volumes) ? [] : [JSONPatch{op: "add", path: "/spec/volumes", value: []}]) +
          (object.spec.?volumes.orValue([]).exists(v, v.name == "outrider-run") ? [] :
           [JSONPatch{op: "add", path: "/spec/volumes/-", value: {"name": dyn("outrider-run"), "emptyDir": dyn({"medium": "Memory", "sizeLimit": "1Mi"})}}]) +
          [JSONPatch{op: "add", path: "/metadata/annotations/outrider~1upstream", value: variables.upstream},
           JSONPatch{op: "add", path: "/metadata/labels/outrider~1sidecar", value: "true"},
           JSONPatch{op: "add", path: "/spec/volumes/-", value: {"name": dyn("outrider"), "configMap": dyn({"name": "outrider"})}},
           JSONPatch{op: "add", path: "/spec/initContainers/0", value: {
            "name": dyn("outrider"),
            "image": dyn(params.data.image),
            "restartPolicy": dyn("Always"),
            "args": dyn(["run", "-c", "/etc/outrider/sidecar.toml"]),
            "env": dyn([
              {"name": dyn("POD_NAME"), "valueFrom": dyn({"fieldRef": {"fieldPath": "metadata.name"}})},
              {"name": dyn("POD_NAMESPACE"), "valueFrom": dyn({"fieldRef": {"fieldPath": "metadata.namespace"}})},
              {"name": dyn("POD_IP"), "valueFrom": dyn({"fieldRef": {"fieldPath": "status.podIP"}})},
              {"name": dyn("UPSTREAM"), "valueFrom": dyn({"fieldRef": {"fieldPath": "metadata.annotations['outrider/upstream']"}})},
              {"name": dyn("OUTRIDER_PORT"), "value": dyn(string(variables.port))},
              {"name": dyn("OUTRIDER_SOCKET"), "value": dyn("/run/outrider/admin.sock")},
              {"name": dyn("OUTRIDER_PROBE_PORT"), "value": dyn("19902")}]),
            "ports": dyn([
              {"name": dyn("outrider"), "containerPort": dyn(variables.port)},
              {"name": dyn("outrider-status"), "containerPort": dyn(9902)}]),
            "startupProbe": dyn({"httpGet": dyn({"path": dyn("/live"), "port": dyn(19902)}), "periodSeconds": dyn(1), "timeoutSeconds": dyn(3), "failureThreshold": dyn(60)}),
            "readinessProbe": dyn({"httpGet": dyn({"path": dyn("/ready"), "port": dyn(19902)}), "periodSeconds": dyn(2), "timeoutSeconds": dyn(3)}),
            "livenessProbe": dyn({"httpGet": dyn({"path": dyn("/live"), "port": dyn(19902)}), "periodSeconds": dyn(10), "timeoutSeconds": dyn(3)}),
            "lifecycle": dyn({"preStop": {"exec": {"command": ["outrider", "drain", "--inbound"]}}}),
            "resources": dyn({"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}}),
            "securityContext": dyn({
              "runAsNonRoot": dyn(true), "runAsUser": dyn(65532), "allowPrivilegeEscalation": dyn(false), "readOnlyRootFilesystem": dyn(true),
              "capabilities": dyn({"drop": ["ALL"]}), "seccompProfile": dyn({"type": "RuntimeDefault"})}),
            "volumeMounts": dyn([
              {"name": dyn("outrider"), "mountPath": dyn("/etc/outrider"), "readOnly": dyn(true)},
              {"name": dyn("outrider-run"), "mountPath": dyn("/run/outrider")}])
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
---
# A policy sees one object at a time, so it cannot point a Service at the sidecars of its pods. It can warn.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: outrider
spec:
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: ["v1"], operations: ["CREATE", "UPDATE"], resources: ["services"] }
  validations:
    - expression: >-
        !has(object.spec.selector) || !has(object.spec.ports) ||
        object.spec.ports.exists(p, dyn(p.targetPort) == "outrider")
      message: >-
        requests through this Service bypass the sidecar; set `targetPort: outrider`, or give the Service the label
        `outrider: none`
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: outrider
spec:
  policyName: outrider
  validationActions: [Warn]
  matchResources:
    namespaceSelector:
      matchLabels: { outrider: sidecar }
    objectSelector:
      matchExpressions:
        - { key: outrider, operator: NotIn, values: ["none"] }
