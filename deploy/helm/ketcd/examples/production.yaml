# Three brokers in three zones, with TLS, authentication and ACLs, and with an etcd that you run already, over TLS.
etcd:
  type: external
  endpoints:
    - https://etcd-0.etcd.etcd.svc:2379
    - https://etcd-1.etcd.etcd.svc:2379
    - https://etcd-2.etcd.etcd.svc:2379
  tlsSecret: ketcd-etcd-tls
security:
  tlsSecret: ketcd-tls
  usersSecret: ketcd-users
config:
  auto.create.topics.enable: false
  # A topic that was deleted by mistake can come back for a day.
  delete.undo.ms: 1d
  log.format: json
resources:
  requests:
    cpu: "1"
    memory: 4Gi
  limits:
    memory: 4Gi
spreadOverZones: true
networkPolicy:
  enabled: true
