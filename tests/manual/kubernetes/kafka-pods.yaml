# Pods with the volume, the files and the user of a broker of Strimzi or Bitnami. adoption.rs replaces the words between @.
apiVersion: v1
kind: Service
metadata: {name: shop-kafka-bootstrap, labels: {app: kafka}}
spec:
  selector: {app: kafka}
  ports: [{name: clients, port: 9092}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shop-network-policy-zookeeper}
spec:
  podSelector: {matchLabels: {strimzi.io/name: shop-zookeeper}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shop-kafka}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: kafka}}
  template:
    metadata: {labels: {app: kafka, "@LABEL@": shop}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1001, runAsGroup: "@GROUP@", fsGroup: "@GROUP@"}
      containers:
        - name: kafka
          image: kafka:1
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HOURS, value: "2160"}
            - {name: KAFKA_OPTS, value: -Djava.security.auth.login.config=/secrets/jaas.conf}
          volumeMounts:
            - {name: data, mountPath: "@VOLUME@"}
            - {name: files, mountPath: "@CONFIG@", subPathExpr: $(POD)}
            - {name: files, mountPath: /secrets}
      volumes: [{name: files, hostPath: {path: "@FILES@"}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
