{{- /* What clients of a listener are told, with fields that the broker fills in. */ -}}
{{- define "ketcd.advertised" -}}
{{- $more := .configuration | default dict }}
{{- if eq .type "internal" -}}
{{ $more.advertisedHostTemplate | default "{pod}.{service}.{namespace}.svc" }}:{{ .port }}
{{- else if eq .type "nodeport" -}}
{{ $more.advertisedHostTemplate | default "{host_ip}" }}:{{ printf "{%d+ordinal}" (add1 $more.bootstrap.nodePort) }}
{{- else if eq .type "gateway" -}}
{{ $more.advertisedHostTemplate }}:{{ $more.advertisedPort | default 443 }}
{{- else -}}
{{ $more.advertisedHostTemplate }}:{{ .port }}
{{- end }}
{{- end }}

{{- /* The three below take the root and a listener. */ -}}

{{- /* The start of the names of its objects. The first internal listener has the short ones. */ -}}
{{- define "ketcd.listenerPrefix" -}}
{{- $internal := list }}
{{- range (first .).Values.listeners }}{{ if eq .type "internal" }}{{ $internal = append $internal .name }}{{ end }}{{ end }}
{{- include "ketcd.fullname" (first .) }}{{ if ne (last .).name (first $internal | default "") }}-{{ (last .).name }}{{ end }}
{{- end }}

{{- /* The number of brokers with a Service of their own. Behind a gateway that costs nothing, so brokers that are added later have one too. */ -}}
{{- define "ketcd.brokerServices" -}}
{{- $replicas := int (first .).Values.replicas }}
{{- with last . }}
{{- if eq .type "internal" }}0{{ else if eq .type "gateway" }}{{ max $replicas (.configuration.maxBrokers | default 12) }}{{ else }}{{ $replicas }}{{ end }}
{{- end }}
{{- end }}

{{- /* Its security protocol. */ -}}
{{- define "ketcd.protocol" -}}
{{- $values := (first .).Values }}{{ $protocol := ternary "SASL_SSL" "PLAINTEXT" (not (empty $values.security.tlsSecret)) }}
{{- range get ($values.config | default dict) "listener.security.protocol.map" | upper | nospace | splitList "," }}
{{- if hasPrefix (printf "%s:" (upper (last $).name)) . }}{{ $protocol = splitList ":" . | last }}{{ end }}
{{- end }}
{{- $protocol }}
{{- end }}

{{- /* Refuses listeners that Kubernetes or the brokers would refuse later, or that no client could use. */ -}}
{{- define "ketcd.checkListeners" -}}
{{- $names := list "admin" }}{{ $ports := list 9192 }}
{{- range .Values.listeners }}
{{- if has .name $names }}{{ fail (printf "listeners: the name %s is taken; each listener needs its own, and admin is the admin port" .name) }}{{ end }}
{{- if has (int .port) $ports }}{{ fail (printf "listeners: the port %v is taken; each listener needs its own, and 9192 is the admin port" .port) }}{{ end }}
{{- $names = append $names .name }}{{ $ports = append $ports (int .port) }}
{{- if eq .type "gateway" }}
{{- if not (include "ketcd.protocol" (list $ .) | hasSuffix "SSL") }}
{{- fail (printf "listeners: a gateway chooses the broker by the name in TLS, so %s needs security.tlsSecret" .name) }}
{{- end }}
{{- $domain := include "ketcd.domain" .configuration.advertisedHostTemplate }}
{{- if and .configuration.gateway (ne $domain (include "ketcd.domain" .configuration.bootstrap.host)) }}
{{- fail (printf "listeners: the gateway of %s takes the names *.%s, and bootstrap.host is none of them" .name $domain) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A host name without its first label. */ -}}
{{- define "ketcd.domain" -}}
{{ splitList "." . | rest | join "." }}
{{- end }}
