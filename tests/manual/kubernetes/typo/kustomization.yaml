# The overlay `cluster` with an image that does not exist.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../../deploy/kubernetes/overlays/cluster
images:
  - name: ketcd
    newTag: typo
