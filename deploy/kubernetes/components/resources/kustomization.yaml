# The controller applies the files in the ConfigMap ketcd-resources, which the overlay makes: see overlays/resources. The passwords of
# their users are in a secret, which no manifest has:
#   kubectl create secret generic ketcd-passwords --from-file=alice.password
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: statefulset.yaml
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_RESOURCES_PATH=/etc/ketcd/resources
