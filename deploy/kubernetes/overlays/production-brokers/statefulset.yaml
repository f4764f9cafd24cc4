apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ketcd
spec:
  template:
    spec:
      topologySpreadConstraints:
        # A broker waits rather than share a zone while another zone has none. The zone must be able to start it again.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ketcd
              app.kubernetes.io/instance: ketcd
      containers:
        - name: ketcd
          resources:
            requests:
              cpu: "1"
              memory: 4Gi
            limits:
              memory: 4Gi
          volumeMounts:
            - name: etcd-tls
              mountPath: /etc/ketcd/etcd
              readOnly: true
      volumes:
        - name: etcd-tls
          secret:
            secretName: ketcd-etcd-tls
