{{- if .Values.coordinator.enabled }}
{{- $labels := include "diloco.labels" (list . "coordinator") }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-coordinator
  labels: {{- $labels | nindent 4 }}
  annotations: {{ toJson .Values.coordinator.service.annotations }}
spec:
  type: {{ .Values.coordinator.service.type }}
  {{- if ne .Values.coordinator.service.type "ClusterIP" }}
  externalTrafficPolicy: Local  # Preserves the workers' addresses.
  {{- end }}
  {{- /* With a standby, readiness is what leads workers to the leader. */}}
  {{- if not .Values.coordinator.standby }}
  # A coordinator with a full disk is not ready, but must still hear heartbeats and operators.
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{- include "diloco.coordinators" . | nindent 4 }}
  ports:
    - {name: tls, port: 7600, targetPort: tls}
---
# The HTTP port has no authentication, so it never shares the Service above.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-metrics
  labels: {{- include "diloco.labels" (list . "metrics") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "diloco.coordinators" . | nindent 4 }}
  ports:
    - {name: metrics, port: 7601, targetPort: metrics}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-coordinator
  labels: {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "diloco.coordinators" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7600}]
    {{- include "diloco.metricsRule" (list . 7601) | nindent 4 }}
{{- end }}
{{- end }}
