{{- define "outrider-control.image" -}}
{{ .Values.image | default (printf "outrider:%s" .Chart.AppVersion) }}
{{- end -}}
