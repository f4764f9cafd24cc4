# Three brokers and an etcd of three members for them. examples/ has other set-ups.

image:
  repository: ketcd
  # Empty: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent

imagePullSecrets: []
#  - name: registry

replicas: 3

# For all pods.
nodeSelector: {}
tolerations: []
podAnnotations: {}

# For all objects, and the labels also for their pods.
labels: {}
annotations: {}

# Any key of `ketcd config list`, by Kafka's name. A change restarts the brokers one by one, and `kubectl rollout undo` takes it back.
config: {}
#  log.retention.hours: 48

# Topics, users, access rules and quotas: the texts of files as for `ketcd apply`, by their names. The controller applies them when they
# change; no broker restarts. Passwords are in the secret RELEASE-passwords, as USER.password. See examples/resources.yaml.
resourceFiles: {}

# As in Strimzi. The first one is also for the brokers among themselves. Types:
#   internal      a name for each broker inside of Kubernetes
#   nodeport      a port of the nodes for each broker
#   loadbalancer  a load balancer for each broker
listeners:
  - name: internal
    port: 9092
    type: internal
#  - name: external
#    port: 9094
#    type: nodeport
#    configuration:
#      # Clients begin here; broker N has this port and 1+N more.
#      bootstrap:
#        nodePort: 31091
#      # Where clients know the nodes by other addresses than Kubernetes does.
#      advertisedHostTemplate: "{host_ip}"
#  - name: external
#    port: 9094
#    type: loadbalancer
#    configuration:
#      # Names of the load balancers; external-dns makes them.
#      bootstrap:
#        host: bootstrap.kafka.example.com
#      advertisedHostTemplate: "broker-{ordinal}.kafka.example.com"

etcd:
  # bundled: three members of this chart. external: those at `endpoints`, never the control plane's.
  # embedded: inside of the only broker, for development.
  # A bundled one asks for a login if the secret RELEASE-etcd-login exists: see docs/kubernetes.md.
  type: bundled
  endpoints: []
  # A secret with ca.crt, tls.crt and tls.key for external endpoints.
  tlsSecret: ""
  image: gcr.io/etcd-development/etcd:v3.7.3
  storage: 10Gi

# Encryption, logins and access rules on all listeners. docs/security.md makes the secrets. They need an external etcd with TLS.
security:
  # A secret with ca.crt, tls.crt and tls.key, as cert-manager makes it. Empty: none of this.
  tlsSecret: ""
  # A secret with broker, admin, metrics and client.properties.
  usersSecret: ""

storage:
  # Of new claims. docs/kubernetes.md says how to change it later.
  size: 10Gi
  # Empty: the cluster's default.
  className: ""

resources:
  requests:
    cpu: 100m
    memory: 512Mi
  limits:
    memory: 512Mi

# A broker waits rather than share a zone while another zone has none.
spreadOverZones: false

# Health and metrics only for the namespace of Prometheus.
networkPolicy:
  enabled: false
  monitoringNamespace: monitoring

# A PodMonitor, alerts and a dashboard for the Prometheus operator.
monitoring:
  enabled: false
  # kube-prometheus-stack takes only objects with the name of its release.
  labels:
    release: kube-prometheus-stack

# Backups of the metadata on a claim of their own, and a job that restores the last one.
backup:
  enabled: false
  schedule: "17 * * * *"
  keep: 48
  storage: 5Gi
