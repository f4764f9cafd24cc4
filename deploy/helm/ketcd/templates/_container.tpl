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

{{- /* The fields of the container that adopts Kafka's logs. */ -}}
{{- define "ketcd.adoptContainer" -}}
# Kafka's directory and the new one are in one mount, so that files are linked and not copied.
args: [adopt, /data, --data, /data/log, --wait, --kafka-config, /etc/ketcd/kafka/server.properties]
{{ include "ketcd.brokerContainer" . }}
  - name: kafka
    mountPath: /etc/ketcd/kafka
    readOnly: true
{{- end }}

{{- /* The volumes of these containers, except `data`. It takes the root, and the name of the ConfigMap that has resourceFiles. */ -}}
{{- define "ketcd.brokerVolumes" -}}
{{- with first . }}
{{- if (.Values.adopt).enabled }}
- name: kafka
  secret:
    secretName: {{ include "ketcd.fullname" . }}-adopt
    # A pod whose volume is taken over starts without it.
    optional: true
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- if .Values.resourceFiles }}
- name: resources
  projected:
    sources:
      - configMap:
          name: {{ last $ }}
      - secret:
          name: {{ include "ketcd.fullname" . }}-passwords
          optional: true
{{- end }}
{{- with (.Values.tiered).credentialsSecret }}
- name: store
  secret:
    secretName: {{ . }}
{{- end }}
{{- with .Values.etcd.tlsSecret }}
- name: etcd-tls
  secret:
    secretName: {{ . }}
{{- end }}
{{- with .Values.security.tlsSecret }}
- name: tls
  secret:
    secretName: {{ . }}
- name: users
  secret:
    secretName: {{ required "security.usersSecret: see docs/kubernetes.md#create-the-secrets" (first $).Values.security.usersSecret }}
{{- end }}
{{- end }}
{{- end }}
