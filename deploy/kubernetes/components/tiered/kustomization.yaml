# Access to the bucket of tiered storage, and the job that restores a cluster from it. The overlay names the bucket: see overlays/tiered.
# The keys are in a secret, which no manifest has:
#   kubectl create secret generic ketcd-store --from-file=credentials
# For the pods' identity instead of keys, see docs/tiered-storage.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - restore.yaml
patches:
  - path: statefulset.yaml
  # The job of the component `backup-jobs`, if that is listed before this one.
  - target: {kind: CronJob, name: ketcd-restore}
    patch: |-
      - {op: add, path: /spec/jobTemplate/spec/template/spec/containers/0/args/-, value: --take-over}
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_REMOTE_STORAGE_CREDENTIALS_FILE=/etc/ketcd/store/credentials
