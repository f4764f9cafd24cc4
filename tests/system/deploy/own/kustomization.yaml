# An overlay as docs/kubernetes.md tells users to write one.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kafka
resources:
  - ../../../../deploy/kubernetes/overlays/production-brokers
components:
  - ../../../../deploy/kubernetes/components/nodeport
  - ../../../../deploy/kubernetes/components/monitoring
  - ../../../../deploy/kubernetes/components/security
  # TLS for Prometheus and the web UI.
  - ../../../../deploy/kubernetes/components/admin-tls
images:
  - name: ketcd
    newName: registry.example.com/ketcd
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_LOG_RETENTION_HOURS=48
patches:
  - target: {kind: ConfigMap, name: ketcd}
    patch: |-
      - op: replace
        path: /data/KETCD_ADVERTISED_LISTENERS
        value: INTERNAL://{pod}.{service}.{namespace}.svc:9092,EXTERNAL://node-{ordinal}.example.com:{31092+ordinal}
secretGenerator:
  - name: ketcd-etcd-tls
    literals: [ca.crt=a, tls.crt=b, tls.key=c]
