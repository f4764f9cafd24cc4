# Access to the bucket of tiered storage, which the overlay names: see overlays/tiered. The keys are in a secret, which no manifest has:
#   kubectl create secret generic ketcd-store --from-file=credentials
# For the pods' identity instead of keys, see docs/tiered-storage.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: statefulset.yaml
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_REMOTE_STORAGE_CREDENTIALS_FILE=/etc/ketcd/store/credentials
