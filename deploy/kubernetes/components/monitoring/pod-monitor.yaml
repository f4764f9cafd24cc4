apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: ketcd
  labels:
    # kube-prometheus-stack takes only objects with the name of its release.
    release: kube-prometheus-stack
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: ketcd
  podMetricsEndpoints:
    # Of the brokers.
    - port: admin
    # Of their etcd.
    - port: metrics
