apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  # All start at once: a broker may need the others to become ready. Updates still go one by one.
  podManagementPolicy: Parallel
  # Clients learn about a restarted broker before the next one stops.
  minReadySeconds: 10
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
      automountServiceAccountToken: false
      # Kubernetes' variables for services (KETCD_PORT, ...) look like configuration.
      enableServiceLinks: false
      {{- include "ketcd.placement" . | nindent 6 }}
      # The broker waits while it is needed (controlled.shutdown.wait.ms), hands over leaderships and groups, and flushes its logs.
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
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
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Without this every start changes the owner of every file.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: ketcd
          image: {{ include "ketcd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [broker]
          # `kubectl describe` shows why a start failed.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            # A change restarts the brokers one by one; a mistake stops at the first of them.
            {{- include "ketcd.configuration" . | trim | nindent 12 }}
            {{- if eq .Values.etcd.type "bundled" }}
            {{- include "ketcd.login" (list $ "KETCD_ETCD_USER" "KETCD_ETCD_PASSWORD") | nindent 12 }}
            {{- end }}
            - name: SERVICE_NAME
              value: {{ .Release.Name }}
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The number of the pod. A claim that moved to another pod is refused by it.
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: HOST_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            # Kubernetes copies it from the node, by default from 1.35 on. Empty: no rack.
            - name: ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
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
              {{- if index .Values.config "admin.tls" }}
              scheme: HTTPS
              {{- end }}
            periodSeconds: 2
            timeoutSeconds: 5
          # It is answered while the broker still recovers logs or waits for etcd: neither a startup probe nor a delay is needed, and an
          # outage of etcd restarts no broker.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
              {{- if index .Values.config "admin.tls" }}
              scheme: HTTPS
              {{- end }}
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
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
      {{- if or .Values.etcd.tlsSecret .Values.security.tlsSecret .Values.resourceFiles }}
      volumes:
        {{- if .Values.resourceFiles }}
        - name: resources
          projected:
            sources:
              - configMap:
                  name: {{ .Release.Name }}-resources
              - secret:
                  name: {{ .Release.Name }}-passwords
                  optional: true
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
            secretName: {{ required "security.usersSecret: see docs/security.md" $.Values.security.usersSecret }}
        {{- end }}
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
