{{- /* The image of etcd's init container. It is one of ketcd, but a change of the brokers, and above all a mistake in it, must not reach etcd.

So the members keep the image that one of them has started with, and all other changes of their template apply. If none has started with one, or
if the cluster cannot be asked, as in `helm template`, the template follows the brokers, and the members keep the one that they have. */ -}}
{{- define "ketcd.join" -}}
{{- $join := dict "image" (include "ketcd.image" .) "imagePullPolicy" .Values.image.pullPolicy }}
{{- if .Values.etcd.joinImage }}
{{- $join = dict "image" .Values.etcd.joinImage "imagePullPolicy" "IfNotPresent" "holdsUpdates" false }}
{{- else }}
{{- $pods := lookup "v1" "Pod" .Release.Namespace "" }}{{ $members := list }}
{{- range get $pods "items" | default list }}
{{- if regexMatch (printf "^%s-etcd-[0-2]$" (include "ketcd.fullname" $)) .metadata.name }}{{ $members = append $members . }}{{ end }}
{{- end }}
{{- $_ := set $join "holdsUpdates" (or (empty $pods) (not (empty $members))) }}
{{- range $members }}
{{- $hasStarted := false }}
{{- range .status.conditions }}{{ if and (eq .type "Initialized") (eq .status "True") }}{{ $hasStarted = true }}{{ end }}{{ end }}
{{- range .spec.initContainers }}
{{- if and $hasStarted (eq .name "join") }}{{ $join = set (pick . "image" "imagePullPolicy") "holdsUpdates" false }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $join }}
{{- end }}
