{{- /* A warning for each value that has no effect. They are no errors, because installed releases may have them. */ -}}
{{- define "ketcd.unusedValues" -}}
{{- $config := .Values.config | default dict }}
{{- $etcd := .Values.etcd }}
{{- $tiered := .Values.tiered | default dict }}
{{- include "ketcd.unused" (list "global" .Values.global "the chart reads only its own values") }}
{{- if ne $etcd.type "external" }}
{{- include "ketcd.unused" (list "etcd" (pick $etcd "endpoints" "tlsSecret") "etcd.type is not external") }}
{{- end }}
{{- if ne $etcd.type "bundled" }}
{{- include "ketcd.unused" (list "etcd" (omit $etcd "type" "endpoints" "tlsSecret") "etcd.type is not bundled") }}
{{- end }}
{{- if not .Values.security.tlsSecret }}
{{- include "ketcd.unused" (list "security" .Values.security "the chart enables authentication only with security.tlsSecret") }}
{{- end }}
{{- if not (or $tiered.url (get $config "remote.storage.url")) }}
{{- include "ketcd.unused" (list "tiered" $tiered "tiered.url is empty") }}
{{- else if $tiered.credentialsSecret }}
{{- include "ketcd.unused" (list "tiered" (pick $tiered "instanceCredentials") "tiered.credentialsSecret replaces it") }}
{{- end }}
{{- range $section, $values := pick .Values "backup" "monitoring" "networkPolicy" }}
{{- if not $values.enabled }}
{{- include "ketcd.unused" (list $section $values (printf "%s.enabled is false" $section)) }}
{{- end }}
{{- end }}
{{- if and .Values.spreadOverZones .Values.topologySpreadConstraints }}
WARNING: spreadOverZones has no effect: topologySpreadConstraints replaces it.
{{- end }}
{{- range .Values.listeners }}
{{- if and (.configuration).advertisedHostTemplate (hasKey $config "advertised.listeners") (has .type (list "internal" "nodeport")) }}
WARNING: advertisedHostTemplate of {{ .name }} has no effect: config.advertised.listeners replaces it.
{{- end }}
{{- end }}
{{- range $key, $_ := $config }}
{{- with include "ketcd.whyKeyIsUnused" (list $ $key) }}
WARNING: config.{{ $key }} has no effect: {{ . }}.
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes the name of a section, some of its values, and a reason. Warns of those that are not empty and not the default. */ -}}
{{- define "ketcd.unused" -}}
{{- $section := first . }}
{{- $defaults := include "ketcd.defaultValues" . | fromYaml }}
{{- range $key, $value := index . 1 }}
{{- if and $value (ne (toString $value) (dig $section $key "" $defaults | toString)) }}
WARNING: {{ $section }}.{{ $key }} has no effect: {{ last $ }}.
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes the root and a key of `config`. Empty if the key has an effect. */ -}}
{{- define "ketcd.whyKeyIsUnused" -}}
{{- $root := first . }}
{{- $key := last . }}
{{- $variables := list }}
{{- range $root.Values.extraEnv }}{{ $variables = append $variables .name }}{{ end }}
{{- $protocols := dict }}
{{- range $root.Values.listeners }}{{ $_ := set $protocols .name (include "ketcd.protocol" (list $root .)) }}{{ end }}
{{- $listener := regexFind "^listener[.]name[.][^.]+" $key | trimPrefix "listener.name." | lower }}
{{- $knowsListeners := not (hasKey $root.Values.config "listeners") }}
{{- if has (include "ketcd.variable" $key) $variables -}}
extraEnv replaces it
{{- else if eq $key "log.dir" -}}
the chart sets log.dirs
{{- else if and $listener (not (regexMatch "[.](ssl|sasl|reauth|principal)[.]" $key)) -}}
only keys of TLS and SASL can differ between listeners
{{- else if and $knowsListeners $listener (not (hasKey $protocols $listener)) -}}
there is no listener {{ $listener }}
{{- else if eq (get $protocols $listener) "PLAINTEXT" -}}
the listener {{ $listener }} has neither TLS nor SASL
{{- else if and $knowsListeners (eq $key "ssl.client.auth") (not (has "SSL" (values $protocols))) -}}
no listener has the protocol SSL, and one with SASL_SSL takes listener.name.NAME.ssl.client.auth
{{- end }}
{{- end }}
