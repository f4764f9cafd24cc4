# Never runs by itself: kubectl create job restore --from=cronjob/ketcd-restore. It changes nothing in an etcd that has the cluster.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: ketcd-restore
spec:
  suspend: true
  schedule: "0 0 1 1 *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:
            app.kubernetes.io/name: ketcd-backup
            app.kubernetes.io/instance: ketcd
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: ketcd
              image: ketcd:0.8.0
              imagePullPolicy: IfNotPresent
              args: [meta, restore, /backups, --yes]
              terminationMessagePolicy: FallbackToLogsOnError
              envFrom:
                - configMapRef:
                    name: ketcd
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
              resources:
                requests:
                  cpu: 100m
                  memory: 128Mi
                limits:
                  memory: 1Gi
              securityContext:
                readOnlyRootFilesystem: true
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backups
                  mountPath: /backups
                - name: etcd-tls
                  mountPath: /etc/ketcd/etcd
                  readOnly: true
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: ketcd-backups
            - name: etcd-tls
              secret:
                secretName: ketcd-etcd-tls
                optional: true
