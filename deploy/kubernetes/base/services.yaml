# Names of the brokers: ketcd-0.ketcd and so on.
apiVersion: v1
kind: Service
metadata:
  name: ketcd
spec:
  clusterIP: None
  # Brokers find each other before they are ready, and while they hand over their leaderships.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ketcd
    app.kubernetes.io/instance: ketcd
  ports:
    - name: kafka
      port: 9092
      targetPort: internal
---
# The bootstrap server of clients: any broker that is ready.
apiVersion: v1
kind: Service
metadata:
  name: ketcd-bootstrap
spec:
  selector:
    app.kubernetes.io/name: ketcd
    app.kubernetes.io/instance: ketcd
  ports:
    - name: kafka
      port: 9092
      targetPort: internal
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ketcd
spec:
  # With three replicas and min.insync.replicas=2, one broker may be offline.
  maxUnavailable: 1
  # A broker that does not start must not block the drain of its node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: ketcd
      app.kubernetes.io/instance: ketcd
