{{- if .Values.workers.replicas }}
{{- if and (not .Values.data) (ne (toString (.Values.workers.config.shard | default "none")) "none") }}
{{- fail "data must name the volume with the workers' shards, since workers.config has a shard" }}
{{- end }}
{{- /* The run file of a coordinator elsewhere is unknown, and may have data.text. */}}
{{- if and .Values.coordinator.enabled (not .Values.data) }}
{{- $text := dig "data" "text" "" (.Values.coordinator.run | default dict) | default .Values.workers.config.text }}
{{- if eq (toString ($text | default "none")) "none" }}
{{- fail "data must name the volume with the workers' shards, unless coordinator.run has data.text" }}
{{- end }}
{{- end }}
{{- $values := .Values.workers }}
{{- $nodes := int $values.island.nodes }}
{{- $gpus := int (dig "limits" "nvidia.com/gpu" 0 ($values.resources | default dict)) }}
{{- $ranks := int $values.island.ranksPerNode }}
{{- if eq (toString $values.island.ranksPerNode) "auto" }}
{{- $device := toString $values.config.device }}
{{- $ranks = ternary 1 (max 1 (sub $gpus (atoi (trimPrefix "cuda:" $device)))) (eq $device "cpu") | int }}
{{- end }}
{{- $wide := gt $nodes 1 }}
{{- if lt (min $nodes $ranks) 1 }}{{ fail "workers.island must have at least one node and one rank" }}{{ end }}
{{- if and $gpus (lt $gpus $ranks) }}{{ fail "workers.resources must have an nvidia.com/gpu for each of island.ranksPerNode" }}{{ end }}
{{- $labels := include "diloco.labels" (list . "worker") }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-worker
  labels: {{- $labels | nindent 4 }}
data:
  worker.yaml: | {{- toYaml $values.config | nindent 4 }}
  {{- if $wide }}
  island_held.py: | {{- .Files.Get "files/island_held.py" | nindent 4 }}
  {{- end }}
{{- /* Workers of one pod share a StatefulSet. An island of several nodes has its own. */}}
{{- range $index := until (ternary (int $values.replicas) 1 $wide) }}
{{- $component := ternary (printf "island-%d" $index) "worker" $wide }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
{{- $labels := include "diloco.labels" (list $ $component) }}
{{- if $wide }}
---
# Gives rank 0 its address.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
{{- end }}
{{- if $.Values.networkPolicy.enabled }}
---
# Neither the collectives of an island nor the metrics are authenticated.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- $labels | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- $labels | nindent 14 }}
    {{- with ($values.config.listen | default dict).metrics | toString | splitList ":" | last | atoi }}
    {{- include "diloco.metricsRule" (list $ .) | nindent 4 }}
    {{- end }}
{{- end }}
---
# A StatefulSet, because a worker's name and key must outlive its pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ ternary $nodes $values.replicas $wide }}
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  volumeClaimTemplates: {{- include "diloco.claim" $values.storage | nindent 4 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        checksum/config: {{ toYaml $values.config | sha256sum | quote }}
        {{- range $key, $value := $values.podAnnotations }}
        {{ quote $key }}: {{ quote $value }}
        {{- end }}
    spec:
      {{- include "diloco.pod" (list $ "worker" $values) | nindent 6 }}
      containers:
        - name: worker
          image: {{ required "workers.image must name your image" $values.image | quote }}
          # A restart would undo `dilococtl drain`.
          {{- $trainer := $values.trainer | default "built-in" }}
          {{- if eq $trainer "transformers" }}
          command: {{ include "diloco.script" (list $ "hold.sh" "0" "python3" "-m" "diloco.train") }}
          args:
          {{- else if eq $trainer "built-in" }}
          command: {{ include "diloco.script" (list $ "hold.sh" "0" "diloco-worker") }}
          args:
            - run
          {{- else }}
          {{- fail "workers.trainer must be built-in or transformers" }}
          {{- end }}
            - --config=/etc/diloco/worker.yaml
            {{- if or $wide (gt $ranks 1) }}
            - --ranks={{ $ranks }}
            {{- end }}
            {{- if $wide }}
            - --nodes={{ $nodes }}
            - --node-rank=$(NODE_INDEX)
            {{- end }}
          env:
            - name: DILOCO_JOIN_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ quote $values.tokenSecret }}, key: token}
            {{- if $wide }}
            - {name: MASTER_ADDR, value: {{ $name }}-0.{{ $name }}}
            - {name: MASTER_PORT, value: "29500"}
            - {name: HOLD_WHILE, value: python3 /etc/diloco/island_held.py {{ $nodes }}}
            - {name: DILOCO_NAME, value: {{ $name }}}
            - {name: WORKER_INDEX, value: {{ quote $index }}}
            {{- end }}
            - name: {{ ternary "NODE_INDEX" "WORKER_INDEX" $wide }}
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            # The CUDA image sets this variable, which overrides the worker file.
            - name: DILOCO_DEVICE
              value: {{ quote $values.config.device }}
            {{- if $.Values.coordinator.enabled }}
            - name: DILOCO_COORDINATOR
              value: {{ include "diloco.coordinatorHost" $ }}:7600
            {{- end }}
            {{- include "diloco.env" (list $ $values) | trim | nindent 12 }}
          {{- include "diloco.container" (list $ "worker" $values) | nindent 10 }}
{{- end }}
{{- end }}
