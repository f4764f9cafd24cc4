apiVersion: v1
kind: Service
metadata:
  name: ketcd-etcd
spec:
  clusterIP: None
  # The members find each other before the first of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ketcd-etcd
    app.kubernetes.io/instance: ketcd
  ports:
    - name: client
      port: 2379
    - name: peer
      port: 2380
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ketcd-etcd
spec:
  # Two of three members are a majority.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ketcd-etcd
      app.kubernetes.io/instance: ketcd
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ketcd-etcd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ketcd-etcd
      app.kubernetes.io/instance: ketcd
  policyTypes: [Ingress]
  ingress:
    # Brokers, backups, and members that join.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: ketcd
      ports:
        - port: client
    # This port has no login.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: ketcd-etcd
              app.kubernetes.io/instance: ketcd
      ports:
        - port: peer
    - ports:
        - port: metrics
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ketcd-etcd
spec:
  serviceName: ketcd-etcd
  # A fourth member would need `etcdctl member add`.
  replicas: 3
  podManagementPolicy: Parallel
  # The image of `join` changes with that of the brokers, and a mistake in it must not reach etcd. So no change of the template reaches a
  # member, not even one whose pod is deleted. docs/etcd.md#change-or-restart-the-members says how to update them.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: ketcd-etcd
      app.kubernetes.io/instance: ketcd
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ketcd-etcd
        app.kubernetes.io/instance: ketcd
      annotations:
        kubectl.kubernetes.io/default-container: etcd
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          # Two members on one node would be lost together.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: ketcd-etcd
                    app.kubernetes.io/instance: ketcd
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        # Writes the configuration of etcd. A member with an empty volume joins again if the others know it.
        - name: join
          image: ketcd:0.8.0
          imagePullPolicy: IfNotPresent
          args:
            - meta
            - join
            - --etcd=http://ketcd-etcd-0.ketcd-etcd:2379,http://ketcd-etcd-1.ketcd-etcd:2379,http://ketcd-etcd-2.ketcd-etcd:2379
            - --timeout=3s
            # Not in an emptyDir, for which `kubectl drain` would need an option.
            - --to=/data/etcd.yaml
            - --settings
            - |
              name: $(POD_NAME)
              data-dir: /data/etcd
              listen-client-urls: http://0.0.0.0:2379
              advertise-client-urls: http://$(POD_NAME).ketcd-etcd:2379
              listen-peer-urls: http://0.0.0.0:2380
              initial-advertise-peer-urls: http://$(POD_NAME).ketcd-etcd:2380
              initial-cluster: ketcd-etcd-0=http://ketcd-etcd-0.ketcd-etcd:2380,ketcd-etcd-1=http://ketcd-etcd-1.ketcd-etcd:2380,ketcd-etcd-2=http://ketcd-etcd-2.ketcd-etcd:2380
              initial-cluster-token: ketcd
              listen-metrics-urls: http://0.0.0.0:2381
              # Without compaction the history of changes grows until etcd refuses writes.
              auto-compaction-mode: periodic
              auto-compaction-retention: 1h
              quota-backend-bytes: 4294967296
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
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
              memory: 128Mi
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
      containers:
        - name: etcd
          image: gcr.io/etcd-development/etcd:v3.7.3
          command: [etcd]
          # With this flag, etcd ignores all others.
          args: [--config-file=/data/etcd.yaml]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: ETCDCTL_USER
              valueFrom:
                secretKeyRef:
                  name: ketcd-etcd-login
                  key: user
                  optional: true
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: ketcd-etcd-login
                  key: password
                  optional: true
          ports:
            - name: client
              containerPort: 2379
            - name: peer
              containerPort: 2380
            - name: metrics
              containerPort: 2381
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
            limits:
              memory: 1Gi
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
