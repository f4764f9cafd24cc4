# Three brokers in three zones, with TLS, authentication and ACLs, and with an etcd that you run already, over TLS. Before:
#   kubectl create -f deploy/kubernetes/once/namespace.yaml
#   kubectl -n ketcd create secret generic ketcd-etcd-tls --from-file=ca.crt --from-file=tls.crt --from-file=tls.key
#   the secrets ketcd-tls and ketcd-users: see docs/kubernetes.md#create-the-secrets
# Then set the addresses of your etcd below. It must not be the one of the Kubernetes control plane.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ketcd
resources:
  - ../../base
  - network-policy.yaml
components:
  - ../../components/security
labels:
  - pairs:
      app.kubernetes.io/instance: ketcd
replicas:
  - name: ketcd
    count: 3
patches:
  - path: statefulset.yaml
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_ETCD_ENDPOINTS=https://etcd-0.etcd.etcd.svc:2379,https://etcd-1.etcd.etcd.svc:2379,https://etcd-2.etcd.etcd.svc:2379
      - KETCD_ETCD_TLS_CA=/etc/ketcd/etcd/ca.crt
      - KETCD_ETCD_TLS_CERT=/etc/ketcd/etcd/tls.crt
      - KETCD_ETCD_TLS_KEY=/etc/ketcd/etcd/tls.key
      - KETCD_DEFAULT_REPLICATION_FACTOR=3
      - KETCD_MIN_INSYNC_REPLICAS=2
      - KETCD_AUTO_CREATE_TOPICS_ENABLE=false
      # A topic that was deleted by mistake can come back for a day.
      - KETCD_DELETE_UNDO_MS=1d
      - KETCD_LOG_FORMAT=json
