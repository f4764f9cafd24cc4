{{- if .Values.backup.enabled }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-backups
  {{- include "ketcd.annotations" (list $ (dict "helm.sh/resource-policy" "keep")) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.storage.className }}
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
  name: {{ $.Release.Name }}-{{ $job }}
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
      template:
        metadata:
          labels:
            app.kubernetes.io/name: ketcd-backup
            {{- include "ketcd.labels" $ | nindent 12 }}
        {{- with $.Values.podAnnotations }}
          annotations:
            {{- toYaml . | nindent 12 }}
        {{- end }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- include "ketcd.placement" $ | nindent 10 }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: ketcd
              image: {{ include "ketcd.image" $ }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              args: {{ if eq $job "backup" }}[meta, backup, /backups, --keep, "{{ $.Values.backup.keep }}"]{{ else }}[meta, restore, /backups, --yes]{{ end }}
              terminationMessagePolicy: FallbackToLogsOnError
              env:
                {{- include "ketcd.configuration" $ | trim | nindent 16 }}
                {{- include "ketcd.login" (list $ "KETCD_ETCD_USER" "KETCD_ETCD_PASSWORD") | nindent 16 }}
              resources:
                requests:
                  cpu: 100m
                  memory: 128Mi
                limits:
                  memory: 1Gi
              securityContext:
                readOnlyRootFilesystem: true
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backups
                  mountPath: /backups
                - name: etcd-tls
                  mountPath: /etc/ketcd/etcd
                  readOnly: true
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ $.Release.Name }}-backups
            - name: etcd-tls
              secret:
                secretName: {{ $.Values.etcd.tlsSecret | default (printf "%s-etcd-tls" $.Release.Name) }}
                optional: true
{{- end }}
{{- end }}
