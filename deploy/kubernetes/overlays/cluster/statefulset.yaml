apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ketcd
spec:
  template:
    spec:
      containers:
        - name: ketcd
          env:
            - name: KETCD_ETCD_USER
              valueFrom:
                secretKeyRef:
                  name: ketcd-etcd-login
                  key: user
                  optional: true
            - name: KETCD_ETCD_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: ketcd-etcd-login
                  key: password
                  optional: true
