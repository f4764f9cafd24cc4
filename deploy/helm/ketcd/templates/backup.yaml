{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- if .Values.backup.enabled }}
{{- $claims := dict "backups" (print (include "ketcd.fullname" .) "-backups") }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "ketcd.fullname" . }}-backups
  {{- include "ketcd.annotations" (list $ (dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false")) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with include "ketcd.storageClass" (list . .Values.backup) }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.storage }}
{{- range $job := list "backup" "restore" }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "ketcd.fullname" $ }}-{{ $job }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" $ | nindent 4 }}
spec:
  {{- if eq $job "backup" }}
  schedule: {{ quote $.Values.backup.schedule }}
  {{- else }}
  # Never runs by itself: kubectl create job restore --from=cronjob/NAME. It changes nothing in an etcd that has the cluster.
  suspend: true
  schedule: "0 0 1 1 *"
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      {{- if eq $job "backup" }}
      # A job whose pod never starts would keep all later ones from running.
      activeDeadlineSeconds: 1800
      {{- end }}
      template:
        {{- $arguments := eq $job "backup" | ternary (list "meta" "backup" "/backups" "--keep" (int $.Values.backup.keep | toString)) (list "meta" "restore" "/backups" "--yes") }}
        {{- /* Versions without tiered storage do not know the flag. */}}
        {{- if and (eq $job "restore") ($.Values.tiered).url }}{{ $arguments = append $arguments "--take-over" }}{{ end }}
        {{- include "ketcd.backupPod" (list $ $claims $arguments) | nindent 8 }}
{{- end }}
---
{{- /* Storage may bind a claim only for its first pod, and `helm --wait` would wait for the first backup. This job writes none: beside earlier
backups, that of a new and empty cluster would be the one to restore. The template of a job cannot change, so its name does. */}}
{{- $pod := include "ketcd.backupPod" (list $ $claims (list "--version")) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ketcd.fullname" . }}-bind-{{ sha256sum $pod | trunc 6 }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  # Without Helm nobody deletes the job of a mistyped image.
  activeDeadlineSeconds: 1800
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
