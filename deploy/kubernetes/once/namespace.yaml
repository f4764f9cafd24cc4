# The namespace of the overlay `production-brokers`. Create it with `kubectl create -f`. No overlay lists it, because `kubectl delete -k`
# would then delete it with all its claims.
apiVersion: v1
kind: Namespace
metadata:
  name: ketcd
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    pod-security.kubernetes.io/enforce: restricted
