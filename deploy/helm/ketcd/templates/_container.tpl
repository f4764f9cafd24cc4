{{- /* The fields that the broker shares with the init container of an adoption. They end with the list of mounts. */ -}}
{{- define "ketcd.brokerContainer" -}}
image: {{ include "ketcd.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
# `kubectl describe` shows why a start failed.
terminationMessagePolicy: FallbackToLogsOnError
env:
  # A change restarts the brokers one by one; a mistake stops at the first of them.
  {{- include "ketcd.withExtraEnv" (list $ (include "ketcd.brokerVariables" .)) | nindent 2 }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
volumeMounts:
  - name: data
    mountPath: /data
  {{- if .Values.etcd.tlsSecret }}
  - name: etcd-tls
    mountPath: /etc/ketcd/etcd
    readOnly: true
  {{- end }}
  {{- if .Values.security.tlsSecret }}
  - name: tls
    mountPath: /etc/ketcd/tls
    readOnly: true
  - name: users
    mountPath: /etc/ketcd/users
    readOnly: true
  {{- end }}
  {{- if .Values.resourceFiles }}
  - name: resources
    mountPath: /etc/ketcd/resources
    readOnly: true
  {{- end }}
  {{- if (.Values.tiered).credentialsSecret }}
  - name: store
    mountPath: /etc/ketcd/store
    readOnly: true
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
