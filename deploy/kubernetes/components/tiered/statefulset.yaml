apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ketcd
spec:
  template:
    spec:
      containers:
        - name: ketcd
          volumeMounts:
            - name: store
              mountPath: /etc/ketcd/store
              readOnly: true
      volumes:
        - name: store
          secret:
            secretName: ketcd-store
