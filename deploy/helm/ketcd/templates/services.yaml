{{- include "ketcd.defaults" . -}}
{{- if .Values.enabled }}
{{- include "ketcd.checkListeners" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ketcd.fullname" . }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Brokers find each other before they are ready, and while they hand over their leaderships.
  publishNotReadyAddresses: true
  selector:
    {{- include "ketcd.selector" . | nindent 4 }}
  ports:
    {{- with first .Values.listeners }}
    - name: kafka
      port: {{ .port }}
      targetPort: {{ .name }}
    {{- end }}
{{- range .Values.listeners }}
{{- $listener := . }}
{{- $more := .configuration | default dict }}
{{- $bootstrap := $more.bootstrap | default dict }}
{{- $name := include "ketcd.listenerPrefix" (list $ .) }}
{{- $type := get (dict "nodeport" "NodePort" "loadbalancer" "LoadBalancer") .type | default "ClusterIP" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-bootstrap
  labels:
    {{- include "ketcd.labels" $ | nindent 4 }}
  {{- include "ketcd.annotations" (list $ (dict "external-dns.alpha.kubernetes.io/hostname" (eq .type "gateway" | ternary "" $bootstrap.host))) }}
spec:
  type: {{ $type }}
  {{- with $more.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "ketcd.selector" $ | nindent 4 }}
  ports:
    - name: kafka
      port: {{ .port }}
      targetPort: {{ .name }}
      {{- with $bootstrap.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- range $n := include "ketcd.brokerServices" (list $ .) | atoi | until }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $n }}
  labels:
    {{- include "ketcd.labels" $ | nindent 4 }}
  {{- $host := eq $listener.type "loadbalancer" | ternary $more.advertisedHostTemplate "" | replace "{ordinal}" (toString $n) }}
  {{- include "ketcd.annotations" (list $ (dict "external-dns.alpha.kubernetes.io/hostname" $host)) }}
spec:
  type: {{ $type }}
  {{- with $more.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- if eq $listener.type "nodeport" }}
  # Clients come to the broker's own node: no second way through another one.
  externalTrafficPolicy: Local
  {{- end }}
  # A broker that is not ready may still lead partitions.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "ketcd.fullname" $ }}-{{ $n }}
  ports:
    - name: kafka
      port: {{ $listener.port }}
      targetPort: {{ $listener.name }}
      {{- with $bootstrap.nodePort }}
      nodePort: {{ add . 1 $n }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.extraBootstrapService }}
{{- if has . (list (include "ketcd.fullname" $) (printf "%s-bootstrap" (include "ketcd.fullname" $))) }}
{{- fail (printf "extraBootstrapService: the chart has a Service %s already" .) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ . }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" $ | nindent 4 }}
spec:
  selector:
    {{- include "ketcd.selector" $ | nindent 4 }}
  ports:
    {{- range $.Values.listeners }}
    - name: {{ .name }}
      port: {{ .port }}
      targetPort: {{ .name }}
    {{- end }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ketcd.fullname" . }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  # With three replicas and min.insync.replicas=2, one broker may be offline.
  maxUnavailable: 1
  # A broker that does not start must not block the drain of its node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "ketcd.selector" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ketcd.fullname" . }}
  {{- include "ketcd.annotations" (list $ dict) }}
  labels:
    {{- include "ketcd.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ketcd.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range .Values.listeners }}
        - port: {{ .name }}
        {{- end }}
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.networkPolicy.monitoringNamespace }}
      ports:
        - port: admin
{{- end }}
{{- end }}
