{{- /* The template of a job's pod. It takes the root, the claims to mount by the names of their folders, and the arguments for ketcd. */ -}}
{{- define "ketcd.backupPod" -}}
{{- $claims := index . 1 }}
{{- $arguments := last . }}
{{- with first . -}}
metadata:
  labels:
    app.kubernetes.io/name: ketcd-backup
    {{- include "ketcd.labels" . | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: Never
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ . }}
  {{- end }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- include "ketcd.placement" . | nindent 2 }}
  {{- include "ketcd.priorityAndUser" .Values | nindent 2 }}
  containers:
    - name: ketcd
      image: {{ include "ketcd.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: {{ toJson $arguments }}
      terminationMessagePolicy: FallbackToLogsOnError
      env:
        {{- $variables := print (include "ketcd.configuration" .) (include "ketcd.login" (list . "KETCD_ETCD_USER" "KETCD_ETCD_PASSWORD")) }}
        {{- include "ketcd.withExtraEnv" (list . $variables) | nindent 8 }}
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
        {{- range $folder, $_ := $claims }}
        - name: {{ $folder }}
          mountPath: /{{ $folder }}
        {{- end }}
        - name: etcd-tls
          mountPath: /etc/ketcd/etcd
          readOnly: true
        {{- if (.Values.tiered).credentialsSecret }}
        - name: store
          mountPath: /etc/ketcd/store
          readOnly: true
        {{- end }}
        {{- with include "ketcd.extraMounts" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
  volumes:
    {{- range $folder, $claim := $claims }}
    - name: {{ $folder }}
      persistentVolumeClaim:
        claimName: {{ $claim }}
    {{- end }}
    - name: etcd-tls
      secret:
        secretName: {{ .Values.etcd.tlsSecret | default (printf "%s-etcd-tls" (include "ketcd.fullname" .)) }}
        optional: true
    {{- with (.Values.tiered).credentialsSecret }}
    - name: store
      secret:
        secretName: {{ . }}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
