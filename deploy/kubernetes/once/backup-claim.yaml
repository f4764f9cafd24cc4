# The claim of the component `backup-jobs`. Create it with `kubectl create -f`. No overlay lists it, because `kubectl delete -k` would then
# delete the backups.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: ketcd-backups
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 5Gi
