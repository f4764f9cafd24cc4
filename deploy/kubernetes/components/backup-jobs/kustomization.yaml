# A backup of the metadata each hour, and the job that restores the last one. Before, for their claim:
#   kubectl create -f deploy/kubernetes/once/backup-claim.yaml
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - backup.yaml
  - restore.yaml
labels:
  - pairs:
      app.kubernetes.io/instance: ketcd
