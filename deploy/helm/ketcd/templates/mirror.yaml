{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- if .Values.mirror.enabled }}
{{- $name := printf "%s-mirror" (include "ketcd.fullname" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  # The command has no state, and a second instance does no harm. So in an update, the old pod copies until the new pod is ready.
  replicas: 1
  selector:
    matchLabels:
      {{- include "ketcd.mirrorSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "ketcd.mirrorSelector" . | nindent 8 }}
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
      enableServiceLinks: false
      {{- include "ketcd.placement" . | nindent 6 }}
      {{- with .Values.mirror.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- include "ketcd.priorityAndUser" .Values | nindent 6 }}
      containers:
        # The alerts and the dashboard take every container with the name ketcd for a broker.
        - name: mirror
          image: {{ include "ketcd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: {{ include "ketcd.mirrorArguments" . }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with include "ketcd.withExtraEnv" (list . (include "ketcd.mirrorVariables" .)) | fromYamlArray }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            # The PodMonitor scrapes ports of this name without a token.
            - name: metrics
              containerPort: 9192
          # The port opens when both clusters have answered. If one does not answer, the command must get the time to end with the reason.
          startupProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 2
            failureThreshold: 150
          {{- /* The path also answers during an outage of either cluster, which a restart would not end. */}}
          {{- range list "readinessProbe" "livenessProbe" }}
          {{ . }}:
            httpGet:
              path: /healthz
              port: metrics
            timeoutSeconds: 5
          {{- end }}
          resources:
            {{- toYaml .Values.mirror.resources | nindent 12 }}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          {{- $secrets := include "ketcd.mirrorSecrets" . | fromYaml }}
          {{- if or $secrets .Values.extraVolumes }}
          volumeMounts:
            {{- range $folder, $_ := $secrets }}
            - name: {{ $folder }}
              mountPath: /etc/ketcd/{{ $folder }}
              readOnly: true
            {{- end }}
            {{- include "ketcd.extraMounts" . | nindent 12 }}
      volumes:
        {{- range $folder, $secret := $secrets }}
        - name: {{ $folder }}
          secret:
            secretName: {{ $secret }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
{{- if .Values.networkPolicy.enabled }}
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
      {{- include "ketcd.mirrorSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.networkPolicy.monitoringNamespace }}
      ports:
        - port: metrics
{{- end }}
{{- if .Values.monitoring.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $spec := .Files.Get "monitoring/mirror-rules.yaml" | fromYaml }}
  {{- /* The chart knows that the command should run. So this alert needs no earlier samples, and ends with mirror.enabled. */}}
  {{- $job := printf "%s/%s" .Release.Namespace (include "ketcd.fullname" .) }}
  {{- range (first $spec.groups).rules }}
  {{- if eq .alert "KetcdMirrorDown" }}
  {{- $_ := set . "expr" (printf "absent(ketcd_mirror_problems{namespace=%q, job=%q})" $.Release.Namespace $job) }}
  {{- end }}
  {{- end }}
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
