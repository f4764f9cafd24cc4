{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- with .Values.resourceFiles }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ketcd.fullname" $ }}-resources
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" $ | nindent 4 }}
data:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
