{{- /* The pod with which `deploy/adopt.sh check` tries the adoption of one broker while Kafka runs. It is no part of a release. */ -}}
{{- include "ketcd.defaults" . -}}
{{- if (.Values.adopt).check }}
{{- $check := .Values.adopt.check }}
{{- $name := printf "%s-adopt-check" (include "ketcd.fullname" .) }}
{{- $broker := printf "%s-%d" (include "ketcd.fullname" .) (int $check.ordinal) }}
{{- if not (and .Values.enabled .Values.adopt.enabled) }}
{{- fail "these values would not adopt Kafka's volumes: begin with those that `deploy/adopt.sh values` prints" }}
{{- end }}
{{- if lt (int .Values.replicas) (int $check.brokers) }}
{{- fail (printf "the adoption needs replicas: %d, which is one pod for each broker of Kafka" (int $check.brokers)) }}
{{- end }}

{{- $container := include "ketcd.adoptContainer" . | fromYaml }}
{{- $arguments := append $container.args "--check" }}
{{- with $check.withoutBrokers }}{{ $arguments = concat $arguments (list "--without-broker" .) }}{{ end }}
{{- $_ := set $container "name" "adopt" }}
{{- $_ := set $container "args" $arguments }}
{{- /* Kafka still has its share of the node. The limits stay, because the defaults of some settings follow them. */}}
{{- $_ := set $container "resources" (dict "requests" (dict "cpu" "10m" "memory" "64Mi") "limits" (($container.resources).limits | default dict)) }}
{{- range $container.volumeMounts }}
{{- if eq .name "data" }}{{ $_ := set . "readOnly" true }}{{ end }}
{{- end }}
{{- /* This pod has neither the name nor the labels of the broker's pod, so that no Service selects it. Its variables have them. */}}
{{- $fields := dict
  "metadata.name" $broker
  "metadata.labels['statefulset.kubernetes.io/pod-name']" $broker
  "metadata.labels['apps.kubernetes.io/pod-index']" (toString (int $check.ordinal))
}}
{{- range $variable := $container.env }}
{{- with dig "valueFrom" "fieldRef" "fieldPath" "" $variable | get $fields }}
{{- $_ := set (unset $variable "valueFrom") "value" . }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  labels:
    app.kubernetes.io/name: ketcd-adopt-check
    {{- include "ketcd.labels" . | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  hostname: {{ $broker }}
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ . }}
  {{- end }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- include "ketcd.placement" . | nindent 2 }}
  {{- /* With the brokers' priority, this pod could evict Kafka's. */}}
  {{- include "ketcd.priorityAndUser" (dict "podSecurityContext" .Values.podSecurityContext) | nindent 2 }}
  {{- with $check.node }}
  # Only pods on the same node can share a ReadWriteOnce volume.
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchFields: [{key: metadata.name, operator: In, values: [{{ quote . }}]}]
  {{- end }}
  containers:
    - {{ toJson $container }}
  volumes:
    - name: data
      {{- with $check.claim }}
      persistentVolumeClaim:
        claimName: {{ . }}
        # With this, Kubernetes applies neither fsGroup nor an SELinux label to Kafka's files.
        readOnly: true
      {{- else }}
      emptyDir: {}
      {{- end }}
    {{- include "ketcd.brokerVolumes" (list . $name) | trim | nindent 4 }}
{{- with .Values.resourceFiles }}
---
# The brokers' ConfigMap does not exist before the installation.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
