{{- if (.Values.aggregators).replicas }}
{{- $values := .Values.aggregators }}
{{- $labels := include "diloco.labels" (list . "aggregator") }}
{{- $address := $values.coordinator }}
{{- if and (not $address) .Values.coordinator.enabled }}
{{- include "diloco.needStore" (list . "aggregators.replicas") }}
{{- $address = printf "%s:7600" (include "diloco.coordinatorHost" .) }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-aggregator
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ $values.replicas }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "diloco.pod" (list . "aggregator" $values) | nindent 6 }}
      containers:
        - name: aggregator
          image: {{ $values.image | default .Values.coordinator.image | required "aggregators.image must name your image" | quote }}
          args:
            - --aggregator
            - --coordinator={{ required "aggregators.coordinator must give the coordinator's HOST:PORT" $address }}
            - --credentials=/var/lib/diloco-aggregator/credentials
          env:
            - name: DILOCO_JOIN_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ quote $values.tokenSecret }}, key: token}
            {{- include "diloco.env" (list $ $values) | trim | nindent 12 }}
          {{- include "diloco.container" (list $ "aggregator" $values) | nindent 10 }}
{{- end }}
