# Clients reach the listeners from anywhere; health and metrics are for the namespace of Prometheus only.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ketcd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ketcd
      app.kubernetes.io/instance: ketcd
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: internal
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: admin
