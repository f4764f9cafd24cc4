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
{{- if and $etcd.endpoints (eq $etcd.type "external") (hasKey $config "etcd.endpoints") }}
WARNING: etcd.endpoints has no effect: config.etcd.endpoints replaces it.
{{- end }}
{{- range $key, $value := pick $tiered "url" "endpoint" "region" }}
{{- if and $value (hasKey $config (print "remote.storage." $key)) }}
WARNING: tiered.{{ $key }} has no effect: config.remote.storage.{{ $key }} replaces it.
{{- end }}
{{- end }}
{{- range $section, $values := pick .Values "backup" "mirror" "monitoring" "networkPolicy" }}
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
{{- $extra := list }}
{{- range $root.Values.extraEnv }}{{ $extra = append $extra .name }}{{ end }}
{{- $variables := $extra }}
{{- range include "ketcd.configuration" $root | fromYamlArray }}{{ $variables = append $variables .name }}{{ end }}
{{- if has (include "ketcd.variable" $key) $extra -}}
extraEnv replaces it
{{- else if eq $key "log.dir" -}}
the chart sets log.dirs
{{- else if and (hasPrefix "remote.storage." $key) (not (has "KETCD_REMOTE_STORAGE_URL" $variables)) -}}
tiered.url is empty
{{- else if and (has $key (list "super.users" "allow.everyone.if.no.acl.found")) (not (has "KETCD_AUTHORIZER_CLASS_NAME" $variables)) -}}
ACLs need security.tlsSecret or config.authorizer.class.name
{{- else if regexMatch "^listener[.]name[.].*[.]max[.]connection" $key -}}
limits apply only to a whole broker, which does not start unless its own limit is as low
{{- else if and (hasPrefix "listener.name." $key) (not (regexMatch "[.](ssl|sasl|reauth|principal)[.]" $key)) -}}
only keys of TLS and SASL can differ between listeners
{{- else if not (or (hasKey $root.Values.config "listeners") (regexMatch "KETCD_LISTENER(S|_SECURITY)" (join " " $extra))) }}
{{- include "ketcd.whyNoListenerUses" . }}
{{- end }}
{{- end }}

{{- /* The same for keys of TLS and SASL, if the listeners are those of the value `listeners`. */ -}}
{{- define "ketcd.whyNoListenerUses" -}}
{{- $root := first . }}
{{- $key := last . }}
{{- $listener := regexFind "^listener[.]name[.][^.]+" $key | trimPrefix "listener.name." | lower }}
{{- $protocols := list }}
{{- range $root.Values.listeners }}
{{- if has $listener (list "" .name) }}{{ $protocols = append $protocols (include "ketcd.protocol" (list $root .)) }}{{ end }}
{{- end }}
{{- $general := regexReplaceAll "^listener[.]name[.].+?[.](ssl|sasl|connections)[.]" $key "${1}." }}
{{- $isForAdminPort := and (not $listener) (include "ketcd.isTrue" (get $root.Values.config "admin.tls")) }}
{{- if not $protocols -}}
there is no listener {{ $listener }}
{{- else if and (eq $key "ssl.client.auth") (not (has "SSL" $protocols)) -}}
no listener has the protocol SSL, and one with SASL_SSL takes listener.name.NAME.ssl.client.auth
{{- else if and (hasPrefix "ssl." $general) (not $isForAdminPort) (not (join " " $protocols | contains "SSL")) -}}
it needs a listener with TLS
{{- else if and (regexMatch "^(sasl|connections.max.reauth)[.]" $general) (not (join " " $protocols | contains "SASL")) -}}
it needs a listener with SASL
{{- end }}
{{- end }}
