{{- /* The brokers' configuration as variables of the pod, not in a ConfigMap: `kubectl rollout undo` restores the earlier values, and
pods that are not updated yet keep theirs. */ -}}
{{- define "ketcd.configuration" -}}
{{- $listeners := list }}{{ $advertised := list }}{{ $protocols := list }}{{ $nodePorts := list }}
{{- range .Values.listeners }}
{{- $name := upper .name }}
{{- if eq .type "nodeport" }}{{ $nodePorts = append $nodePorts $name }}{{ end }}
{{- $listeners = append $listeners (printf "%s://:%v" $name .port) }}
{{- $advertised = append $advertised (printf "%s://%s" $name (include "ketcd.advertised" .)) }}
{{- $protocols = append $protocols (printf "%s:%s" $name (include "ketcd.protocol" (list $ .))) }}
{{- end }}
{{- $config := dict
  "cluster.name" (include "ketcd.fullname" .)
  "node.id" "{ordinal}"
  "broker.rack" "{zone}"
  "replica.selector.class" "RackAwareReplicaSelector"
  "auto.replica.rebalance.enable" (not (.Values.adopt).enabled)
  "log.dirs" "/data/log"
  "listeners" (join "," $listeners)
  "advertised.listeners" (join "," $advertised)
  "listener.security.protocol.map" (join "," $protocols)
  "inter.broker.listener.name" (upper (first .Values.listeners).name)
  "initial.broker.registration.timeout.ms" -1
  "controlled.shutdown.wait.ms" (sub .Values.terminationGracePeriodSeconds 30 | max 0 | mul 1000)
  "admin.listen" ":9192"
  "etcd.endpoints" (include "ketcd.etcdEndpoints" .)
}}
{{- if ge (int .Values.replicas) 3 }}
{{- $_ := set $config "default.replication.factor" 3 }}
{{- $_ := set $config "min.insync.replicas" 2 }}
{{- end }}
{{- if eq .Values.etcd.type "bundled" }}
{{- $_ := set $config "etcd.login.create" true }}
{{- end }}
{{- if .Values.resourceFiles }}
{{- $_ := set $config "resources.path" "/etc/ketcd/resources" }}
{{- end }}
{{- with .Values.tiered }}
{{- $file := and .credentialsSecret "/etc/ketcd/store/credentials" }}
{{- range $key, $value := dict "url" .url "endpoint" .endpoint "region" .region "credentials.file" $file "instance.credentials" .instanceCredentials }}
{{- if $value }}{{ $_ := set $config (print "remote.storage." $key) $value }}{{ end }}
{{- end }}
{{- end }}
{{- if $nodePorts }}
{{- $_ := set $config "advertised.listeners.checked" (join "," $nodePorts) }}
{{- end }}
{{- if .Values.etcd.tlsSecret }}
{{- $_ := set $config "etcd.tls.ca" "/etc/ketcd/etcd/ca.crt" }}
{{- $_ := set $config "etcd.tls.cert" "/etc/ketcd/etcd/tls.crt" }}
{{- $_ := set $config "etcd.tls.key" "/etc/ketcd/etcd/tls.key" }}
{{- end }}
{{- if .Values.security.tlsSecret }}
{{- $_ := set $config "ssl.keystore.location" "/etc/ketcd/tls" }}
{{- $_ := set $config "ssl.truststore.location" "/etc/ketcd/tls" }}
{{- $_ := set $config "sasl.enabled.mechanisms" "SCRAM-SHA-512" }}
{{- $_ := set $config "sasl.mechanism.inter.broker.protocol" "SCRAM-SHA-512" }}
{{- $_ := set $config "sasl.jaas.config" "ScramLoginModule required username=\"broker\" password=\"${file:/etc/ketcd/users/broker}\";" }}
{{- $_ := set $config "scram.initial.users" "broker=${file:/etc/ketcd/users/broker},admin=${file:/etc/ketcd/users/admin}" }}
{{- $_ := set $config "scram.initial.users.update" (include "ketcd.followsUsersSecret" . | empty | not) }}
{{- $_ := set $config "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
{{- $_ := set $config "super.users" "User:broker;User:admin" }}
{{- $_ := set $config "admin.metrics.token" "${file:/etc/ketcd/users/metrics}" }}
{{- /* Not a key of the broker, but a variable for commands in the pods. */}}
{{- $_ := set $config "command.config" "/etc/ketcd/users/client.properties" }}
{{- end }}
{{- /* Not `merge`, which ignores false and 0. */}}
{{- range $key, $value := .Values.config }}
{{- $_ := set $config $key $value }}
{{- end }}
{{- /* Without it, a broker has the id of its volume. */}}
{{- if eq (get $config "node.id" | toString) "" }}{{ $_ := unset $config "node.id" }}{{ end }}
{{- $isPlain := contains "http://" (toString (get $config "etcd.endpoints")) }}
{{- if and .Values.security.tlsSecret $isPlain (not (include "ketcd.isTrue" (get $config "etcd.insecure"))) }}
{{- fail "security.tlsSecret needs an etcd with TLS: set etcd.type=external, etcd.endpoints (https://...) and etcd.tlsSecret, or allow it: config: {etcd.insecure: true}" }}
{{- end }}
{{- range $key, $value := $config }}
{{- /* Helm reads numbers as floats: toString would write 1e+09. */}}
{{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
- name: {{ include "ketcd.variable" $key }}
  {{- /* Kubernetes replaces $$ by $, and $(NAME) by a variable. */}}
  value: {{ $text | replace "$" "$$" | quote }}
{{- end }}
{{- end }}

{{- /* Not empty if the passwords of initial users follow their files. For a list in `config` that must be asked for, because its users may have
changed their passwords since. */ -}}
{{- define "ketcd.followsUsersSecret" -}}
{{- $config := .Values.config | default dict }}
{{- dig "scram.initial.users.update" (not (hasKey $config "scram.initial.users")) $config | include "ketcd.isTrue" }}
{{- end }}

{{- /* The name of the variable for a key. */ -}}
{{- define "ketcd.variable" -}}
KETCD_{{ upper . | replace "_" "__" | replace "-" "___" | replace "." "_" }}
{{- end }}

{{- /* The variables of a broker. */ -}}
{{- define "ketcd.brokerVariables" -}}
{{- include "ketcd.configuration" . }}
{{- if eq .Values.etcd.type "bundled" }}
{{- include "ketcd.login" (list $ "KETCD_ETCD_USER" "KETCD_ETCD_PASSWORD") }}
{{- end }}
- name: SERVICE_NAME
  value: {{ include "ketcd.fullname" . }}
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
# Replicas are spread over the nodes.
- name: NODE_NAME
  valueFrom:
    fieldRef:
      fieldPath: spec.nodeName
# Kubernetes copies it from the node, by default from 1.35 on. Empty: no rack.
- name: ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
{{- end }}
