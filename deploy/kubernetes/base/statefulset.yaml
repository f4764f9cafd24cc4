apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ketcd
spec:
  serviceName: ketcd
  replicas: 1
  # All start at once: a broker may need the others to become ready. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: ketcd
      app.kubernetes.io/instance: ketcd
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ketcd
        app.kubernetes.io/instance: ketcd
    spec:
      automountServiceAccountToken: false
      # Kubernetes' variables for services (KETCD_PORT, ...) look like configuration.
      enableServiceLinks: false
      # The broker waits while it is needed (controlled.shutdown.wait.ms), hands over leaderships and groups, and flushes its logs.
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ketcd
              app.kubernetes.io/instance: ketcd
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Without this every start changes the owner of every file.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: ketcd
          image: ketcd:0.8.0
          imagePullPolicy: IfNotPresent
          args: [broker]
          # `kubectl describe` shows why a start failed.
          terminationMessagePolicy: FallbackToLogsOnError
          envFrom:
            - configMapRef:
                name: ketcd
          env:
            - name: SERVICE_NAME
              value: ketcd
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The number of the pod. A claim that moved to another pod is refused by it.
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: HOST_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            # Replicas are spread over the nodes.
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            # Kubernetes copies it from the node, by default from 1.35 on. Empty: no rack.
            - name: ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - name: internal
              containerPort: 9092
            - name: admin
              containerPort: 9192
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            # Clients learn about a restarted broker before the next one stops. Many versions of Kubernetes ignore minReadySeconds with Parallel.
            successThreshold: 3
            timeoutSeconds: 5
          # It is answered while the broker still recovers logs or waits for etcd: neither a startup probe nor a delay is needed, and an
          # outage of etcd restarts no broker.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 100m
              memory: 512Mi
            limits:
              memory: 512Mi
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
  # Data outlives the StatefulSet and a scale-down: what can be lost is deleted by hand.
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
