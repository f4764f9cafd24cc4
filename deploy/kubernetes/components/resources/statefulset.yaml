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
            - name: resources
              mountPath: /etc/ketcd/resources
              readOnly: true
      volumes:
        - name: resources
          projected:
            sources:
              - configMap:
                  name: ketcd-resources
              - secret:
                  name: ketcd-passwords
                  optional: true
