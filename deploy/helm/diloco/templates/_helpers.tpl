{{/* The labels that select one component. Takes (list $ COMPONENT). */}}
{{- define "diloco.labels" -}}
app.kubernetes.io/name: diloco
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The labels that select the coordinator's pod and, if there is one, the standby's. */}}
{{- define "diloco.coordinators" -}}
{{- if .Values.coordinator.standby -}}
diloco/coordinator-of: {{ .Release.Name | quote }}
{{- else -}}
{{ include "diloco.labels" (list . "coordinator") }}
{{- end }}
{{- end }}

{{/* Fails unless the run has a store. Takes (list $ KEY), where KEY is the value that needs one. */}}
{{- define "diloco.needStore" -}}
{{- if eq (dig "store" "url" "none" ((first .).Values.coordinator.run | default dict)) "none" }}
{{- fail (printf "%s needs coordinator.run.store.url" (last .)) }}
{{- end }}
{{- end }}

{{- define "diloco.coordinatorHost" -}}
{{ .Release.Name }}-coordinator.{{ .Release.Namespace }}.svc
{{- end }}

{{/*
The ingress rule of a metrics port. Takes (list $ PORT). Without peers there is no rule, since an
empty list would admit everyone.
*/}}
{{- define "diloco.metricsRule" -}}
{{- with (first .).Values.networkPolicy.metricsFrom -}}
- {from: {{ toJson . }}, ports: [{port: {{ last $ }}}]}
{{- end }}
{{- end }}

{{- define "diloco.runFile" -}}
{{- $run := deepCopy (.Values.coordinator.run | default dict) }}
{{- if not $run }}{{ fail "coordinator.run must hold the run file" }}{{ end }}
{{- $hosts := append (dig "security" "hosts" list $run) (include "diloco.coordinatorHost" .) }}
{{- mergeOverwrite $run (dict
      "security" (dict "tls" "auto" "hosts" $hosts)
      "listen" (dict "control" "0.0.0.0:7600" "metrics" "0.0.0.0:7601")
      "state" (dict "dir" "/var/lib/diloco-coordinator/state")
      "export" (dict "dir" "/var/lib/diloco-coordinator/export")) | toYaml }}
{{- end }}

{{/*
The kubelet gives every file of a volume to fsGroup unless the source itself is read-only. The
mount's flag does not count. The sources in the list have no such field.
*/}}
{{- define "diloco.dataVolume" -}}
{{- $volume := deepCopy (.Values.data | default (dict "emptyDir" dict)) }}
{{- $without := list "configMap" "downwardAPI" "emptyDir" "ephemeral" "gitRepo" "hostPath" "image"
      "photonPersistentDisk" "projected" "secret" "vsphereVolume" }}
{{- range $kind, $source := $volume }}
{{- if and (kindIs "map" $source) (not (has $kind $without)) }}{{ $_ := set $source "readOnly" true }}{{ end }}
{{- end }}
{{- set $volume "name" "data" | toJson }}
{{- end }}

{{/* What all pod specs share. Takes (list $ COMPONENT VALUES). */}}
{{- define "diloco.pod" -}}
{{- $root := first . -}}
automountServiceAccountToken: false
{{- with (last .).serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
enableServiceLinks: false
imagePullSecrets: {{ toJson $root.Values.imagePullSecrets }}
{{ pick (last .) "terminationGracePeriodSeconds" "nodeSelector" "tolerations" "affinity" | toYaml }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # The default policy would make private keys group-readable at every mount.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
volumes:
  {{- if eq (index . 1) "aggregator" }}
  - {name: state, emptyDir: {}}
  {{- else }}
  - {name: config, configMap: {name: {{ $root.Release.Name }}-{{ index . 1 }}}}
  - {name: tmp, emptyDir: {}}
  {{- if (last .).island }}
  - {name: shm, emptyDir: {medium: Memory}}  # NCCL needs more than the default 64 MB.
  {{- end }}
  - {{ include "diloco.dataVolume" $root }}
  {{- end }}
  {{- with (last .).storeFilesSecret }}
  - {name: store-files, secret: {secretName: {{ quote . }}, defaultMode: 288}}  # 0440
  {{- end }}
  {{- with $root.Values.storeCaConfigMap }}
  - {name: store-ca, configMap: {name: {{ quote . }}}}
  {{- end }}
{{- end }}

{{/* The variables that name the store's files, and then extraEnv. Takes (list $ VALUES). */}}
{{- define "diloco.env" -}}
{{- if (last .).storeFilesSecret }}
- {name: AWS_SHARED_CREDENTIALS_FILE, value: /etc/diloco-store/credentials}
- {name: AWS_CONFIG_FILE, value: /etc/diloco-store/config}
{{- end }}
{{- if (first .).Values.storeCaConfigMap }}
- {name: AWS_CA_BUNDLE, value: /etc/diloco-store-ca/ca.crt}
{{- end }}
{{- range (last .).extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* What all containers share. Takes (list $ COMPONENT VALUES). */}}
{{- define "diloco.container" -}}
resources: {{ toJson (last .).resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  {{- if (last .).rdma }}
  # Kubernetes makes added capabilities effective only for root. DAC_OVERRIDE keeps the files that
  # user 10001 wrote accessible.
  runAsNonRoot: false
  runAsUser: 0
  capabilities: {drop: [ALL], add: [IPC_LOCK, DAC_OVERRIDE]}
  {{- else }}
  capabilities: {drop: [ALL]}
  {{- end }}
volumeMounts:
  - {name: state, mountPath: /var/lib/diloco-{{ index . 1 }}}
  {{- if ne (index . 1) "aggregator" }}
  - {name: config, mountPath: /etc/diloco, readOnly: true}
  - {name: data, mountPath: /data, readOnly: true}
  - {name: tmp, mountPath: /tmp}
  {{- end }}
  {{- if (last .).island }}
  - {name: shm, mountPath: /dev/shm}
  {{- end }}
  {{- /* The kubelet updates only a whole volume, so these have no subPath. */}}
  {{- if (last .).storeFilesSecret }}
  - {name: store-files, mountPath: /etc/diloco-store, readOnly: true}
  {{- end }}
  {{- if (first .).Values.storeCaConfigMap }}
  - {name: store-ca, mountPath: /etc/diloco-store-ca, readOnly: true}
  {{- end }}
{{- end }}

{{/* A command that runs a script of files/. Takes (list $ SCRIPT ARGUMENT...). */}}
{{- define "diloco.script" -}}
{{ concat (list "bash" "-c" ((first .).Files.Get (print "files/" (index . 1)))) (rest .) | toJson }}
{{- end }}

{{/* Takes a component's storage values. */}}
{{- define "diloco.claim" -}}
- metadata: {name: state}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: {{ quote .size }}}}
    {{- with .className }}
    storageClassName: {{ quote . }}
    {{- end }}
{{- end }}
