# TLS, authentication and ACLs on all listeners. docs/kubernetes.md#create-the-secrets makes the two secrets. The connection to etcd needs TLS too. List this
# after the other components: the PodMonitor of `monitoring` gets the token for metrics only if it exists before.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: statefulset.yaml
  # Where there is one: metrics need the token.
  - target:
      kind: PodMonitor
      name: ketcd
    patch: |-
      - op: add
        path: /spec/podMetricsEndpoints/0/authorization
        value:
          credentials:
            name: ketcd-users
            key: metrics
configMapGenerator:
  - name: ketcd
    behavior: merge
    literals:
      - KETCD_LISTENER_SECURITY_PROTOCOL_MAP=INTERNAL:SASL_SSL,EXTERNAL:SASL_SSL
      # Kubernetes replaces the files when the secret changes. The brokers read them again and keep their connections.
      - KETCD_SSL_KEYSTORE_LOCATION=/etc/ketcd/tls
      - KETCD_SSL_TRUSTSTORE_LOCATION=/etc/ketcd/tls
      - KETCD_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512
      - KETCD_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512
      - KETCD_SASL_JAAS_CONFIG=ScramLoginModule required username="broker" password="${file:/etc/ketcd/users/broker}";
      # Users that do not exist yet are created.
      - KETCD_SCRAM_INITIAL_USERS=broker=${file:/etc/ketcd/users/broker},admin=${file:/etc/ketcd/users/admin}
      # Their passwords follow the secret.
      - KETCD_SCRAM_INITIAL_USERS_UPDATE=true
      - KETCD_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer
      - KETCD_SUPER_USERS=User:broker;User:admin
      - KETCD_ADMIN_METRICS_TOKEN=${file:/etc/ketcd/users/metrics}
      # For commands in the pods.
      - KETCD_COMMAND_CONFIG=/etc/ketcd/users/client.properties
