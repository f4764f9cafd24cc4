{{- /* Its name keeps the mirror's pod out of the brokers' Services, disruption budget and spread constraints. */ -}}
{{- define "ketcd.mirrorSelector" -}}
app.kubernetes.io/name: ketcd-mirror
app.kubernetes.io/instance: {{ include "ketcd.fullname" . }}
{{- end }}

{{- /* The arguments for ketcd, as JSON. The target is the first listener, which the brokers use too, so pods can reach it. */ -}}
{{- define "ketcd.mirrorArguments" -}}
{{- $mirror := .Values.mirror }}
{{- $listener := first .Values.listeners }}
{{- $target := printf "%s-bootstrap.%s:%v" (include "ketcd.listenerPrefix" (list . $listener)) .Release.Namespace $listener.port }}
{{- $from := required "mirror.from: name the brokers of the source, as HOST:PORT" $mirror.from }}
{{- $arguments := list "mirror" "run" "-b" $target "--metrics=:9192" (print "--from=" $from) }}
{{- if $mirror.fromSecret }}
{{- $arguments = append $arguments "--from-config=/etc/ketcd/source/client.properties" }}
{{- end }}
{{- range $flag, $patterns := dict "topics" $mirror.topics "exclude-topics" $mirror.excludeTopics "groups" $mirror.groups "exclude-groups" $mirror.excludeGroups }}
{{- range $patterns }}
{{- /* Kubernetes replaces $$ by $, and $(NAME) by a variable. */}}
{{- $arguments = append $arguments (printf "--%s=%s" $flag (replace "$" "$$" .)) }}
{{- end }}
{{- end }}
{{- with $mirror.replicationFactor }}
{{- $arguments = append $arguments (printf "--replication-factor=%d" (int .)) }}
{{- end }}
{{- toJson $arguments }}
{{- end }}

{{- /* The mirror logs in to the brokers as the commands in their pods do. */ -}}
{{- define "ketcd.mirrorVariables" -}}
{{- if .Values.security.tlsSecret }}
- name: KETCD_COMMAND_CONFIG
  value: /etc/ketcd/users/client.properties
{{- end }}
{{- end }}

{{- /* The Secrets of the mirror's pod, by the names of their folders in /etc/ketcd. */ -}}
{{- define "ketcd.mirrorSecrets" -}}
{{- with .Values.mirror.fromSecret }}
source: {{ quote . }}
{{- end }}
{{- if .Values.security.tlsSecret }}
tls: {{ quote .Values.security.tlsSecret }}
users: {{ quote .Values.security.usersSecret }}
{{- end }}
{{- end }}
