# The cluster with TLS, authentication and ACLs, reached from outside at the one address of a gateway. Copy this folder and change
# settings.yaml. Before: the secrets ketcd-tls and ketcd-users of docs/kubernetes.md, with *.DOMAIN in the certificate, and ketcd-etcd-login.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../cluster
  - settings.yaml
components:
  - ../../components/gateway
  - ../../components/security
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      # The etcd of `cluster` has a login and a NetworkPolicy, but no TLS.
      - KETCD_ETCD_INSECURE=true
