{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- if eq .Values.etcd.type "bundled" }}
{{- $name := printf "%s-etcd" (include "ketcd.fullname" .) }}
{{- $join := include "ketcd.join" . | fromYaml }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The members find each other before the first of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "ketcd.etcdSelector" . | nindent 4 }}
  ports:
    - name: client
      port: 2379
    - name: peer
      port: 2380
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  # Two of three members are a majority.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ketcd.etcdSelector" . | nindent 6 }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ketcd.etcdSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Brokers, backups, and members that join.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ include "ketcd.fullname" . }}
      ports:
        - port: client
    # This port has no login.
    - from:
        - podSelector:
            matchLabels:
              {{- include "ketcd.etcdSelector" . | nindent 14 }}
      ports:
        - port: peer
    - ports:
        - port: metrics
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  # A fourth member would need `etcdctl member add`.
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # With 3, no change of the template reaches a member.
      partition: {{ ternary 3 0 $join.holdsUpdates }}
  selector:
    matchLabels:
      {{- include "ketcd.etcdSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "ketcd.etcdSelector" . | nindent 8 }}
        {{- with .Values.labels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: etcd
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "ketcd.placement" . | nindent 6 }}
      affinity:
        {{- with .Values.etcd.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          # Two members on one node would be lost together.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "ketcd.etcdSelector" . | nindent 20 }}
        {{- end }}
      {{- with .Values.etcd.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- include "ketcd.spread" (list . (include "ketcd.etcdSelector" $)) | nindent 8 }}
      {{- end }}
      {{- include "ketcd.priorityAndUser" .Values.etcd | nindent 6 }}
      initContainers:
        # Writes the configuration of etcd. A member with an empty volume joins again if the others know it.
        - name: join
          image: {{ $join.image }}
          imagePullPolicy: {{ $join.imagePullPolicy }}
          args:
            - meta
            - join
            - --etcd={{ include "ketcd.etcdEndpoints" . }}
            - --timeout=3s
            # Not in an emptyDir, for which `kubectl drain` would need an option.
            - --to=/data/etcd.yaml
            - --settings
            - |
              name: $(POD_NAME)
              data-dir: /data/etcd
              listen-client-urls: http://0.0.0.0:2379
              advertise-client-urls: http://$(POD_NAME).{{ $name }}:2379
              listen-peer-urls: http://0.0.0.0:2380
              initial-advertise-peer-urls: http://$(POD_NAME).{{ $name }}:2380
              initial-cluster: {{ range $n := until 3 }}{{ if $n }},{{ end }}{{ $name }}-{{ $n }}=http://{{ $name }}-{{ $n }}.{{ $name }}:2380{{ end }}
              initial-cluster-token: {{ include "ketcd.fullname" . }}
              listen-metrics-urls: http://0.0.0.0:2381
              # Without compaction the history of changes grows until etcd refuses writes.
              auto-compaction-mode: periodic
              auto-compaction-retention: 1h
              quota-backend-bytes: 4294967296
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- include "ketcd.login" (list $ "KETCD_ETCD_USER" "KETCD_ETCD_PASSWORD") | nindent 12 }}
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 128Mi
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
      containers:
        - name: etcd
          image: {{ .Values.etcd.image }}
          command: [etcd]
          # With this flag, etcd ignores all others.
          args: [--config-file=/data/etcd.yaml]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            {{- include "ketcd.login" (list $ "ETCDCTL_USER" "ETCDCTL_PASSWORD") | nindent 12 }}
          ports:
            - name: client
              containerPort: 2379
            - name: peer
              containerPort: 2380
            - name: metrics
              containerPort: 2381
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.etcd.resources | nindent 12 }}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with include "ketcd.storageClass" (list . .Values.etcd) }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.etcd.storage }}
{{- end }}
{{- end }}
