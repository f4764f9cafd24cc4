# The overlay `cluster` with a value that brokers refuse.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../../deploy/kubernetes/overlays/cluster
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_LOG_RETENTION_HOURS=many
