# The cluster, with backups of its metadata. Their claim outlives `kubectl delete -k`, because it is not part of this overlay. Before:
#   kubectl create -f deploy/kubernetes/once/backup-claim.yaml
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../cluster
components:
  - ../../components/backup-jobs
