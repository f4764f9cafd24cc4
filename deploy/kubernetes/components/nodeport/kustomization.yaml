# A second listener for clients outside of Kubernetes. They begin at port 31091 of any node, and find broker N at port 31092+N of
# the node that it runs on. Where clients know the nodes by other addresses than Kubernetes does, write a name instead of {host_ip}.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - services.yaml
labels:
  - pairs:
      app.kubernetes.io/instance: ketcd
patches:
  - path: statefulset.yaml
  # Where there is one.
  - target:
      kind: NetworkPolicy
      name: ketcd
    patch: |-
      - op: add
        path: /spec/ingress/0/ports/-
        value:
          port: external
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_LISTENERS=INTERNAL://:9092,EXTERNAL://:9094
      - KETCD_ADVERTISED_LISTENERS=INTERNAL://{pod}.{service}.{namespace}.svc:9092,EXTERNAL://{host_ip}:{31092+ordinal}
      # `ketcd cluster health` names a broker whose port no Service has.
      - KETCD_ADVERTISED_LISTENERS_CHECKED=EXTERNAL
