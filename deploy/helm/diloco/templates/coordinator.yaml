{{- if .Values.coordinator.enabled }}
{{- $values := .Values.coordinator }}
{{- $labels := include "diloco.labels" (list . "coordinator") }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-coordinator
  labels: {{- $labels | nindent 4 }}
data:
  run.yaml: | {{- include "diloco.runFile" . | nindent 4 }}
{{- $components := list "coordinator" }}
{{- $pod := deepCopy $values }}
{{- if $values.standby }}
{{- include "diloco.needStore" (list . "coordinator.standby") }}
{{- /* As a second replica, the pod that is never ready would block every rolling update. */}}
{{- $components = append $components "standby" }}
{{- $others := dict "matchLabels" (include "diloco.coordinators" . | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $others }}
{{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
{{- $_ := set $pod "affinity" (merge ($pod.affinity | default dict) (dict "podAntiAffinity" $apart)) }}
{{- end }}
{{- range $component := $components }}
{{- $labels := include "diloco.labels" (list $ $component) }}
{{- $role := ternary (list "--standby") list (eq $component "standby") }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ $.Release.Name }}-metrics
  # With OrderedReady, a pod that fails on a bad run file would block the corrected one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  volumeClaimTemplates: {{- include "diloco.claim" $values.storage | nindent 4 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
        {{- if $values.standby }}{{ include "diloco.coordinators" $ | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ include "diloco.runFile" $ | sha256sum | quote }}
    spec:
      {{- include "diloco.pod" (list $ "coordinator" $pod) | nindent 6 }}
      containers:
        - name: coordinator
          image: {{ required "coordinator.image must name your image" $values.image | quote }}
          # Damaged state and a failed disk need an operator.
          command: {{ include "diloco.script" (list $ "hold.sh" "74" "diloco-coordinator") }}
          args: {{ concat (list "--config" "/etc/diloco/run.yaml") $role $values.extraArgs | toJson }}
          env:
            - {name: DILOCO_DAMAGE_EXIT_CODE, value: "74"}
            # A single coordinator can make its own key, but a standby must share the leader's.
            - name: DILOCO_RECOVERY_KEY
              valueFrom:
                secretKeyRef:
                  name: {{ $.Release.Name }}-recovery-key
                  key: key
                  optional: {{ not $values.standby }}
            {{- include "diloco.env" (list $ $values) | trim | nindent 12 }}
          {{- with $values.storeSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            - {name: tls, containerPort: 7600}
            - {name: metrics, containerPort: 7601}
          # Loading a large model can take minutes.
          startupProbe:
            exec: {command: {{ include "diloco.script" (list $ "alive.sh") }}}
            timeoutSeconds: 5
            failureThreshold: 180
          livenessProbe:
            exec: {command: {{ include "diloco.script" (list $ "alive.sh") }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            {{- /* A slow store or a full disk must not take the leader out of its Service. */}}
            {{- $local := eq (dig "store" "url" "none" $values.run) "none" }}
            httpGet: {path: {{ ternary "/readyz" "/leaderz" $local }}, port: metrics}
            timeoutSeconds: 5
            {{- if $values.standby }}
            periodSeconds: 2  # Workers reach a new leader only once it is ready.
            {{- end }}
          {{- include "diloco.container" (list $ "coordinator" $values) | nindent 10 }}
{{- end }}
{{- end }}
