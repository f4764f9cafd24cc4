# The defaults, with topics in a file.
resourceFiles:
  topics.yaml: |
    apiVersion: kafka.strimzi.io/v1
    kind: KafkaTopic
    metadata:
      name: orders
    spec:
      partitions: 6
      replicas: 3
      config:
        retention.ms: 604800000
