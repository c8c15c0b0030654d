{{- if .Values.workers.replicas }}
{{- if not .Values.data }}{{ fail "data must name the volume with the workers' shards" }}{{ end }}
{{- $values := .Values.workers }}
{{- $labels := include "diloco.labels" (list . "worker") }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-worker
  labels: {{- $labels | nindent 4 }}
data:
  worker.yaml: | {{- toYaml $values.config | nindent 4 }}
---
# A StatefulSet, because a worker's name and key must outlive its pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-worker
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ $values.replicas }}
  serviceName: {{ .Release.Name }}-worker
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  volumeClaimTemplates: {{- include "diloco.claim" $values.storage | nindent 4 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        checksum/config: {{ toYaml $values.config | sha256sum | quote }}
    spec:
      {{- include "diloco.pod" (list . "worker" $values) | nindent 6 }}
      containers:
        - name: worker
          image: {{ required "workers.image must name your image" $values.image | quote }}
          args: [run, --config, /etc/diloco/worker.yaml]
          env:
            - name: DILOCO_JOIN_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ quote $values.tokenSecret }}, key: token}
            - name: WORKER_INDEX
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            # The CUDA image sets this variable, which overrides the worker file.
            - name: DILOCO_DEVICE
              value: {{ quote $values.config.device }}
            {{- if .Values.coordinator.enabled }}
            - name: DILOCO_COORDINATOR
              value: {{ include "diloco.coordinatorHost" . }}:7600
            {{- end }}
          {{- include "diloco.container" (list "worker" $values) | nindent 10 }}
{{- end }}
