{{- $tls := .Values.tls -}}
{{- if and (not $tls.mode) (or $tls.secretName $tls.operators) -}}
{{- fail "tls.secretName and tls.operators need tls.mode: optional for a running control plane, mutual for a new one" -}}
{{- end -}}
{{- if and $tls.services (not $tls.operators) -}}
{{- fail "tls.services needs tls.operators: without that list every caller is an operator" -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: outrider-control
data:
  # In TOML, \u0024 is a dollar sign. The escape protects these variables from envsubst and Flux.
  control.toml: |
    [control]
    name        = "\u0024{POD_NAME:-outrider-control-0}"
    data        = "/var/lib/outrider/control"
    api_listen  = "[::]:2379"         # IPv4 and IPv6
    peer_listen = "[::]:2380"
    secret      = "\u0024{OUTRIDER_CONTROL_SECRET}"
    {{- if .Values.join }}
    join        = true
    {{- end }}
    {{- if $tls.mode }}
    tls         = {{ quote $tls.mode }}
    {{- /* With "optional", these two lists would lock out clients that do not have a certificate yet. */}}
    {{- if eq $tls.mode "mutual" }}
    {{- with $tls.operators }}
    operators   = {{ toJson . }}
    {{- end }}
    {{- range $name, $callers := $tls.services }}
    services.{{ quote $name }} = {{ toJson $callers }}
    {{- end }}
    {{- end }}

    [tls]
    certificate = "/run/identity/tls.crt"
    key         = "/run/identity/tls.key"
    ca          = "/run/identity/ca.crt"
    {{- end }}

    [control.peers]                   # DNS names from the headless Service; the same in every pod
    outrider-control-0 = "outrider-control-0.outrider-control:2380"
    outrider-control-1 = "outrider-control-1.outrider-control:2380"
    outrider-control-2 = "outrider-control-2.outrider-control:2380"

    [admin]
    listen = "[::]:9902"              # for probes and Prometheus
