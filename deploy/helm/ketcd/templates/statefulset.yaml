{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- $secret := printf "%s-adopt" (include "ketcd.fullname" .) }}
{{- if and .Release.IsInstall (not (.Values.adopt).enabled) (lookup "v1" "Secret" .Release.Namespace $secret) }}
{{- fail (printf "an adoption is prepared, and these values would begin an empty cluster on Kafka's volumes: use those that `deploy/adopt.sh values` prints, or delete the Secret %s" $secret) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ketcd.fullname" . }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "ketcd.fullname" . }}
  replicas: {{ .Values.replicas }}
  # All start at once: a broker may need the others to become ready. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "ketcd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "ketcd.selector" . | nindent 8 }}
        {{- with .Values.labels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      automountServiceAccountToken: false
      # Kubernetes' variables for services (KETCD_PORT, ...) look like configuration.
      enableServiceLinks: false
      {{- include "ketcd.placement" . | nindent 6 }}
      # The broker waits while it is needed (controlled.shutdown.wait.ms), hands over leaderships and groups, and flushes its logs.
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- include "ketcd.spread" (list . (include "ketcd.selector" $)) | nindent 8 }}
        {{- else }}
        {{- if .Values.spreadOverZones }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{- include "ketcd.selector" . | nindent 14 }}
        {{- end }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "ketcd.selector" . | nindent 14 }}
        {{- end }}
      {{- include "ketcd.priorityAndUser" .Values | nindent 6 }}
      {{- if (.Values.adopt).enabled }}
      {{- if eq (toString .Values.podSecurityContext.fsGroup) "65532" }}
      {{- fail "adopt.enabled needs Kafka's user and group in podSecurityContext: use the values that `deploy/adopt.sh prepare` prints" }}
      {{- end }}
      initContainers:
        - name: adopt
          {{- include "ketcd.adoptContainer" . | nindent 10 }}
      {{- end }}
      containers:
        - name: ketcd
          args: [broker]
          {{- include "ketcd.brokerContainer" . | nindent 10 }}
          ports:
            {{- range .Values.listeners }}
            - name: {{ .name }}
              containerPort: {{ .port }}
            {{- end }}
            - name: admin
              containerPort: 9192
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
              {{- if include "ketcd.isTrue" (index .Values.config "admin.tls") }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 2
            # Clients learn about a restarted broker before the next one stops. Many versions of Kubernetes ignore minReadySeconds with Parallel.
            successThreshold: 3
            timeoutSeconds: 5
          # It is answered while the broker still recovers logs or waits for etcd: neither a startup probe nor a delay is needed, and an
          # outage of etcd restarts no broker.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
              {{- if include "ketcd.isTrue" (index .Values.config "admin.tls") }}
              scheme: HTTPS
              {{- end }}
            timeoutSeconds: 5
      {{- with include "ketcd.brokerVolumes" (list . (printf "%s-resources" (include "ketcd.fullname" .))) | trim }}
      volumes:
        {{- . | nindent 8 }}
      {{- end }}
  # Data outlives the StatefulSet and a scale-down: what can be lost is deleted by hand.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
{{- end }}
