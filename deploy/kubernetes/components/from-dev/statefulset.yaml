apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ketcd
spec:
  template:
    spec:
      initContainers:
        - name: metadata
          image: ketcd:0.8.0
          # Where there is nothing to copy, or it was copied before, it ends at once.
          args: [meta, copy, --if-exists, --data, /data/log]
          terminationMessagePolicy: FallbackToLogsOnError
          envFrom:
            - configMapRef:
                name: ketcd
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
