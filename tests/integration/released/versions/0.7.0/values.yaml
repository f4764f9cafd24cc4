# Three brokers and an etcd of three members for them. examples/ has other set-ups. Numbers and booleans may be quoted, except in the
# values that are copied into objects of Kubernetes, such as podSecurityContext.

# false: no objects. For the `condition` of a chart that depends on this one.
enabled: true

# NAME, with which the names of all objects begin, is fullnameOverride, or RELEASE-nameOverride, or the name of the release.
# As in other charts, nameOverride is not added to a name that contains it.
# Do not change it later: another name is another cluster, with empty claims.
nameOverride: ""
fullnameOverride: ""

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

# For the brokers. etcd and the mirror have their own below.
affinity: {}
# Empty: over the nodes where possible, and over the zones with spreadOverZones.
topologySpreadConstraints: []
# A broker serves for all but 30 s of it while its partitions need it.
terminationGracePeriodSeconds: 120

# For the brokers, the backup jobs and the mirror.
priorityClassName: ""
# An existing service account, whose identity in the cloud may use the bucket of `tiered`. Empty: the default one.
serviceAccountName: ""
# Set an id to null where the platform chooses it, as OpenShift does.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Without this every start changes the owner of every file.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# A variable here replaces that of the chart with the same name.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# For all objects, and the labels also for their pods.
labels: {}
annotations: {}

# Any key of `ketcd config list`, by Kafka's name. A change restarts the brokers one by one.
config: {}
#  log.retention.hours: 48
#  listener.name.external.ssl.client.auth: required

# Topics, users, ACLs and quotas: the texts of files as for `ketcd apply`, by their names. The controller applies them when they
# change; no broker restarts. Passwords are in the secret NAME-passwords, as USER.password. See examples/resources.yaml.
resourceFiles: {}

# As in Strimzi. The first one is also for the brokers among themselves. Types:
#   internal      a name for each broker inside of Kubernetes
#   nodeport      a port of the nodes for each broker
#   loadbalancer  a load balancer for each broker
#   gateway       one address for all brokers, through a TLSRoute for each; it needs TLS
# Without `security`, whoever reaches a listener can use the cluster.
listeners:
  - name: internal
    port: 9092
    type: internal
#    configuration:
#      # Where clients need the full name.
#      advertisedHostTemplate: "{pod}.{service}.{namespace}.svc.cluster.local"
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
#      loadBalancerSourceRanges: [192.0.2.0/24]
#  - name: external
#    port: 9094
#    type: gateway
#    configuration:
#      # Both names are in one domain, for which DNS and the certificate have a wildcard.
#      bootstrap:
#        host: bootstrap.kafka.example.com
#      advertisedHostTemplate: "broker-{ordinal}.kafka.example.com"
#      # The port at which clients reach the gateway.
#      advertisedPort: 443
#      # So many brokers have a route, or `replicas` if that is more.
#      maxBrokers: 12
#      # The chart creates a Gateway of this class. Without a port, it listens on advertisedPort.
#      gateway: {className: traefik, port: 8443}
#      # Or the routes attach to one of yours.
#      parentRefs: [{name: shared, namespace: gateways, sectionName: kafka}]

# The name of one more Service with the ports of all listeners, such as that at which the clients of Kafka began.
extraBootstrapService: ""

# The pods take over the logs of Apache Kafka on their volumes: see docs/migration.md#on-kubernetes. Meanwhile no replicas are
# rebalanced, because the old files keep their space.
adopt:
  enabled: false
  # Only `deploy/adopt.sh check` sets `check`, to render the pod that checks one broker.

etcd:
  # bundled: three members of this chart. external: those at `endpoints`, never the control plane's.
  # embedded: inside of the only broker, for development.
  # A bundled one requires authentication if the Secret NAME-etcd-login exists: see docs/kubernetes.md.
  type: bundled
  endpoints: []
  # A secret with ca.crt, tls.crt and tls.key for external endpoints.
  tlsSecret: ""
  image: gcr.io/etcd-development/etcd:v3.7.3
  # Any image of ketcd, for the init container of the members. Empty: the one that they run with, at first that of the brokers. Set it with
  # Argo CD and `helm template`, which cannot look at the members: until then no change reaches them.
  joinImage: ""
  storage: 10Gi
  # If this is not set, storage.className applies. Empty: the cluster's default. It cannot change after the installation.
  # storageClassName: ""
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi
  # Empty: on different nodes where possible.
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  podSecurityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault

# TLS, authentication and ACLs on all listeners. docs/kubernetes.md#create-the-secrets makes the secrets. They need an external etcd
# with TLS, or etcd.insecure in `config`.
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

# A bucket for the older records of topics with remote.storage.enable: see docs/tiered-storage.md.
tiered:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Empty: no tiered storage.
  url: ""
  # Empty: that of Amazon, Google or Microsoft.
  endpoint: ""
  region: ""
  # A secret with the file `credentials`. Empty: the identity of serviceAccountName.
  credentialsSecret: ""
  # Allows brokers to ask the cloud's metadata address, as GKE's Workload Identity and EKS Pod Identity need.
  instanceCredentials: false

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
  # If this is not set, storage.className applies. Empty: the cluster's default. It cannot change after the claim is created.
  # storageClassName: ""

# A Deployment that runs `ketcd mirror run`. It copies topics and the offsets of groups from another Kafka into these brokers, and keeps
# all offsets: see docs/kubernetes.md#mirror-another-cluster.
mirror:
  enabled: false
  # Brokers of the source: HOST:PORT, or several with commas.
  from: ""
  # A secret with client.properties for the source, and with the certificates that this file names. Its folder is /etc/ketcd/source.
  # Empty: the source has neither TLS nor SASL.
  fromSecret: ""
  # Regular expressions that match whole names. If `topics` or `groups` is empty, all are copied but the excluded ones.
  topics: []
  excludeTopics: []
  groups: []
  excludeGroups: []
  # Of new mirrors. Without it, a mirror has as many replicas as its source topic, and at least default.replication.factor.
  # replicationFactor: 3
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 512Mi
  affinity: {}
