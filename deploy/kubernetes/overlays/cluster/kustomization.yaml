# Three brokers and an etcd of three members for them alone. Before, so that etcd requires authentication:
#   kubectl create secret generic ketcd-etcd-login --from-literal=user=root --from-literal=password=$(openssl rand -hex 20)
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
  - etcd.yaml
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
      - KETCD_ETCD_ENDPOINTS=http://ketcd-etcd-0.ketcd-etcd:2379,http://ketcd-etcd-1.ketcd-etcd:2379,http://ketcd-etcd-2.ketcd-etcd:2379
      - KETCD_ETCD_LOGIN_CREATE=true
      - KETCD_DEFAULT_REPLICATION_FACTOR=3
      - KETCD_MIN_INSYNC_REPLICAS=2
