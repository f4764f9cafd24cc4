# The overlay `cluster`, whose etcd takes updates.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../../deploy/kubernetes/overlays/cluster
components:
  - ../../../../deploy/kubernetes/components/join-image
images:
  - name: ketcd-join
    newName: ketcd
    newTag: next
