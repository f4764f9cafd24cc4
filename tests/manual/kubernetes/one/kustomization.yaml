# The overlay `cluster` with a single broker, which has the volume of one of `dev` and is to grow.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../../deploy/kubernetes/overlays/cluster
components:
  - ../../../../deploy/kubernetes/components/from-dev
replicas:
  - name: ketcd
    count: 1
