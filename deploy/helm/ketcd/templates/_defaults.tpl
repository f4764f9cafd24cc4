{{- /* Defaults of values.yaml that are not empty. Templates cannot read that file. */ -}}
{{- define "ketcd.defaultValues" -}}
terminationGracePeriodSeconds: 120
podSecurityContext: &user
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
backup: {schedule: "17 * * * *", keep: 48, storage: 5Gi}
mirror: {resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 512Mi}}}
monitoring: {labels: {release: kube-prometheus-stack}}
networkPolicy: {monitoringNamespace: monitoring}
etcd:
  image: gcr.io/etcd-development/etcd:v3.7.3
  storage: 10Gi
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 1Gi}}
  podSecurityContext: *user
{{- end }}

{{- /* Every template begins with this. `helm upgrade --reuse-values` replaces values.yaml by that of the installed chart, so it adds the
defaults that an earlier chart lacks. It also converts quoted booleans, because "false" is true in a condition. */ -}}
{{- define "ketcd.defaults" -}}
{{- /* With the present values.yaml, a key that is missing was removed by the user, with null. */}}
{{- if not (and (hasKey .Values "extraVolumeMounts") (hasKey .Values "priorityClassName") (hasKey .Values.etcd "joinImage")) }}
{{- include "ketcd.addMissing" (list .Values (include "ketcd.defaultValues" . | fromYaml)) }}
{{- end }}
{{- if not (hasKey (.Values.mirror | default dict) "excludeGroups") }}
{{- include "ketcd.addMissing" (list .Values (pick (include "ketcd.defaultValues" . | fromYaml) "mirror")) }}
{{- end }}
{{- include "ketcd.addMissing" (list .Values (dict "enabled" true)) }}
{{- range $values := list .Values .Values.adopt .Values.backup .Values.mirror .Values.monitoring .Values.networkPolicy .Values.tiered | compact }}
{{- range $key, $value := pick $values "enabled" "spreadOverZones" "instanceCredentials" }}
{{- $_ := set $values $key (include "ketcd.isTrue" $value | empty | not) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Not empty for true, with or without quotes. */ -}}
{{- define "ketcd.isTrue" -}}
{{- if eq (toString . | lower) "true" }}true{{ end }}
{{- end }}

{{- /* Adds to the first dictionary the keys of the second that it lacks, at every depth. */ -}}
{{- define "ketcd.addMissing" -}}
{{- range $key, $value := last . }}
{{- $own := get (first $) $key }}
{{- if not (hasKey (first $) $key) }}{{ $_ := set (first $) $key $value }}
{{- else if and (kindIs "map" $own) (kindIs "map" $value) }}{{ include "ketcd.addMissing" (list $own $value) }}
{{- end }}
{{- end }}
{{- end }}
