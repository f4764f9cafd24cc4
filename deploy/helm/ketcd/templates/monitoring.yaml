{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "ketcd.fullname" . }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ include "ketcd.fullname" . }}
  podMetricsEndpoints:
    # Of the brokers.
    - port: admin
      {{- with .Values.security.usersSecret }}
      authorization:
        credentials:
          name: {{ . }}
          key: metrics
      {{- end }}
      {{- if include "ketcd.isTrue" (index .Values.config "admin.tls") }}
      scheme: https
      {{- with .Values.security.tlsSecret }}
      tlsConfig:
        # Prometheus connects to a pod's address, which no certificate has.
        serverName: localhost
        ca:
          secret:
            name: {{ . }}
            key: ca.crt
      {{- end }}
      {{- end }}
    # Of their etcd.
    {{- /* The mirror has a port of this name too. */}}
    - port: metrics
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "ketcd.fullname" . }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $spec := (.Files.Get "monitoring/rules.yaml" | fromYaml).spec }}
  {{- /* The chart knows which brokers there should be. So this alert needs no earlier samples, and ends with the release. */}}
  {{- $job := printf "%s/%s" .Release.Namespace (include "ketcd.fullname" .) }}
  {{- range (first $spec.groups).rules }}
  {{- if eq .alert "KetcdNoBrokers" }}
  {{- $_ := set . "expr" (printf "absent(ketcd_build_info{namespace=%q, job=%q})" $.Release.Namespace $job) }}
  {{- end }}
  {{- end }}
  {{- toYaml $spec | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ketcd.fullname" . }}-dashboard
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
    # Grafana's sidecar finds dashboards by it.
    grafana_dashboard: "1"
data:
  ketcd.json: |
    {{- .Files.Get "monitoring/ketcd.json" | nindent 4 }}
{{- end }}
{{- end }}
