{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- if (.Values.tiered).url }}
apiVersion: batch/v1
kind: CronJob
metadata:
  # The name of a CronJob has at most 52 characters.
  name: {{ trunc 37 (include "ketcd.fullname" .) }}-restore-bucket
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  # Never runs by itself: kubectl create job restore-bucket --from=cronjob/NAME. It changes nothing if etcd has the cluster.
  suspend: true
  schedule: "0 0 1 1 *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        {{- $claims := dict }}
        {{- $arguments := list "meta" "restore" "$(KETCD_REMOTE_STORAGE_URL)" "--take-over" "--yes" }}
        {{- if eq .Values.etcd.type "embedded" }}
        {{- $claims = dict "data" (printf "data-%s-0" (include "ketcd.fullname" .)) }}
        {{- $arguments = concat $arguments (list "--data" "/data/log") }}
        {{- end }}
        {{- include "ketcd.backupPod" (list $ $claims $arguments) | nindent 8 }}
{{- end }}
{{- end }}
