# `cluster`, with its topics in a file.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../cluster
components:
  - ../../components/resources
configMapGenerator:
  - name: ketcd-resources
    files:
      - topics.yaml
    options:
      # A change restarts no broker.
      disableNameSuffixHash: true
      labels:
        app.kubernetes.io/instance: ketcd
