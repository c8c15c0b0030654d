{{- $values := .Values.monitoring }}
{{- $labels := merge (include "diloco.labels" (list . "monitoring") | fromYaml) $values.labels }}
{{- if and $values.serviceMonitor .Values.coordinator.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}-coordinator
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{- include "diloco.labels" (list . "metrics") | nindent 6 }}
  endpoints:
    - port: metrics
      interval: 15s
      # The rules and dashboards need this job name, and an instance that outlives a pod's address.
      relabelings:
        - {targetLabel: job, replacement: diloco-coordinator}
        - {targetLabel: instance, replacement: {{ include "diloco.coordinatorHost" . }}}
{{- end }}
{{- if $values.prometheusRule }}
{{- $recording := .Files.Get "files/recording_rules.yml" | fromYaml }}
{{- $alerts := .Files.Get "files/alerts.yml" | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}-rules
  labels: {{ toJson $labels }}
spec:
  groups: {{- concat $recording.groups $alerts.groups | toYaml | nindent 4 }}
{{- end }}
{{- if $values.dashboards }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-dashboards
  labels: {{ merge (dict "grafana_dashboard" "1") $labels | toJson }}
data:
  {{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
  diloco-{{ base $path }}: {{ $.Files.Get $path | toJson }}
  {{- end }}
{{- end }}
