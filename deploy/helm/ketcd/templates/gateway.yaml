{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- range .Values.listeners }}
{{- if eq .type "gateway" }}
{{- $listener := . }}{{ $more := .configuration }}
{{- $name := include "ketcd.listenerPrefix" (list $ .) }}
{{- with $more.gateway }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: {{ $name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" $ | nindent 4 }}
spec:
  gatewayClassName: {{ .className }}
  listeners:
    - name: kafka
      hostname: "*.{{ include "ketcd.domain" $more.advertisedHostTemplate }}"
      port: {{ .port | default $more.advertisedPort | default 443 }}
      protocol: TLS
      tls:
        mode: Passthrough
{{- end }}
{{- $hosts := dict "bootstrap" $more.bootstrap.host }}
{{- range $n := include "ketcd.brokerServices" (list $ .) | atoi | until }}
{{- $_ := set $hosts (toString $n) ($more.advertisedHostTemplate | replace "{ordinal}" (toString $n)) }}
{{- end }}
{{- range $service, $host := $hosts }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  name: {{ $name }}-{{ $service }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" $ | nindent 4 }}
spec:
  parentRefs: {{ $more.parentRefs | default (list (dict "name" $name)) | toJson }}
  hostnames: [{{ quote $host }}]
  rules:
    - backendRefs:
        - name: {{ $name }}-{{ $service }}
          port: {{ $listener.port }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
