{{- /* The name of the cluster, the start of the names of its objects, and their label app.kubernetes.io/instance. In the label it keeps the
selectors away from the other pods of a release that contains this chart. */ -}}
{{- define "ketcd.fullname" -}}
{{- $name := .Release.Name }}
{{- if .Values.fullnameOverride }}
{{- $name = .Values.fullnameOverride }}
{{- else if and .Values.nameOverride (not (contains .Values.nameOverride $name)) }}
{{- $name = printf "%s-%s" $name .Values.nameOverride }}
{{- end }}
{{- /* The name of a Service has at most 63 characters, and -LISTENER-bootstrap takes up to 22. */}}
{{- if and (ne $name .Release.Name) (gt (len $name) 41) }}
{{- fail (printf "the name %s has more than 41 characters: set a shorter fullnameOverride" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "ketcd.selector" -}}
app.kubernetes.io/name: ketcd
app.kubernetes.io/instance: {{ include "ketcd.fullname" . }}
{{- end }}

{{- define "ketcd.labels" -}}
app.kubernetes.io/instance: {{ include "ketcd.fullname" . }}
{{- with .Values.labels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* The user's annotations, and those of a dictionary that have a value. */ -}}
{{- define "ketcd.annotations" -}}
{{- $all := (first .).Values.annotations | default dict | deepCopy }}
{{- range $key, $value := last . }}
{{- if $value }}{{ $_ := set $all $key $value }}{{ end }}
{{- end }}
{{- with $all }}
  annotations:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "ketcd.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* Takes the root, and the values of etcd or of the backups. Without a class of their own they have the brokers' class, because the
class of an installed claim cannot change. An empty result is the cluster's default. */ -}}
{{- define "ketcd.storageClass" -}}
{{- $own := (last .).storageClassName }}
{{- if kindIs "string" $own }}{{ $own }}{{ else }}{{ (first .).Values.storage.className | default "" }}{{ end }}
{{- end }}

{{- /* Where pods run, and how they get their images. */ -}}
{{- define "ketcd.placement" -}}
{{- range $field := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with index $.Values $field }}
{{ dict $field . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The fields of a pod that these values give: those of the brokers or those of etcd. */ -}}
{{- define "ketcd.priorityAndUser" -}}
{{- with .priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
securityContext:
  {{- range $key, $value := .podSecurityContext }}
  {{- if not (kindIs "invalid" $value) }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- end }}

{{- /* Topology spread constraints, and the selector for those that have none and would count no pods. */ -}}
{{- define "ketcd.spread" -}}
{{- range first . }}
- {{ set (deepCopy .) "labelSelector" (.labelSelector | default (dict "matchLabels" (last $ | fromYaml))) | toJson }}
{{- end }}
{{- end }}

{{- /* The variables of a YAML list, without those that extraEnv replaces, and then extraEnv. */ -}}
{{- define "ketcd.withExtraEnv" -}}
{{- $extra := (first .).Values.extraEnv | default list }}{{ $replaced := list }}{{ $all := list }}
{{- range $extra }}{{ $replaced = append $replaced .name }}{{ end }}
{{- range last . | fromYamlArray }}
{{- if not (has .name $replaced) }}{{ $all = append $all . }}{{ end }}
{{- end }}
{{- concat $all $extra | toYaml }}
{{- end }}

{{- /* The entries of extraVolumeMounts for a pod that is no broker. It leaves out the mounts of volumes that only brokers have. */ -}}
{{- define "ketcd.extraMounts" -}}
{{- range $mount := .Values.extraVolumeMounts }}
{{- range $.Values.extraVolumes }}
{{- if eq .name $mount.name }}
- {{ toJson $mount }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The login for the bundled etcd, as the two variables that the list names. */ -}}
{{- define "ketcd.login" -}}
{{- range $n, $key := list "user" "password" }}
- name: {{ index $ (add1 $n) }}
  valueFrom:
    secretKeyRef:
      name: {{ include "ketcd.fullname" (first $) }}-etcd-login
      key: {{ $key }}
      optional: true
{{- end }}
{{- end }}

{{- define "ketcd.etcdSelector" -}}
app.kubernetes.io/name: ketcd-etcd
app.kubernetes.io/instance: {{ include "ketcd.fullname" . }}
{{- end }}

{{- define "ketcd.etcdEndpoints" -}}
{{- if eq .Values.etcd.type "embedded" -}}
embedded
{{- else if eq .Values.etcd.type "external" -}}
{{ required "etcd.endpoints: where is your etcd?" (join "," .Values.etcd.endpoints) }}
{{- else -}}
{{ $name := printf "%s-etcd" (include "ketcd.fullname" .) }}
{{- range $n := until 3 }}{{ if $n }},{{ end }}http://{{ $name }}-{{ $n }}.{{ $name }}:2379{{ end }}
{{- end }}
{{- end }}
