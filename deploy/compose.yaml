# Three brokers, one etcd and a schema registry: docker compose -f deploy/compose.yaml up --build
# Clients on this machine: localhost:19092, localhost:29092, localhost:39092. Clients in the network of these containers: broker-1:9092.
# Serializers on this machine find the registry at http://localhost:8081/apis/ccompat/v7; the web UI decodes records with it.
# docker compose -f deploy/compose.yaml kill broker-2 takes one away, start broker-2 brings it back.
# One etcd is enough to try it; for production run three of them, and brokers on machines of their own.
name: ketcd

x-broker: &broker
  image: ketcd
  # broker-1 builds the image for all three, and no registry has it.
  pull_policy: never
  command: ["broker"]
  depends_on: [etcd]
  # A broker that waits for etcd gives up after a minute; one that was killed by hand stays away.
  restart: on-failure
  # Leaderships are handed over before the end.
  stop_grace_period: 60s

x-settings: &settings
  KETCD_CLUSTER_NAME: compose
  KETCD_ETCD_ENDPOINTS: http://etcd:2379
  KETCD_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  KETCD_INTER_BROKER_LISTENER_NAME: INSIDE
  KETCD_LOG_DIRS: /data
  KETCD_ADMIN_LISTEN: 0.0.0.0:9192
  KETCD_DEFAULT_REPLICATION_FACTOR: "3"
  KETCD_MIN_INSYNC_REPLICAS: "2"
  # The ports are published only on loopback.
  KETCD_ADMIN_RECORDS_OPEN: "true"
  KETCD_SCHEMA_REGISTRY_URL: http://registry:8080/apis/ccompat/v7

services:
  etcd:
    image: gcr.io/etcd-development/etcd:v3.6.5
    command:
      - etcd
      - --name=etcd
      - --data-dir=/etcd-data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd:2379
      # Without these the history of changes grows for ever.
      - --auto-compaction-mode=periodic
      - --auto-compaction-retention=1h
    volumes: ["etcd:/etcd-data"]

  broker-1:
    <<: *broker
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      <<: *settings
      KETCD_NODE_ID: "1"
      KETCD_LISTENERS: INSIDE://:9092,OUTSIDE://:19092
      KETCD_ADVERTISED_LISTENERS: INSIDE://broker-1:9092,OUTSIDE://localhost:19092
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:19192:9192"]
    volumes: ["broker-1:/data"]

  broker-2:
    <<: *broker
    environment:
      <<: *settings
      KETCD_NODE_ID: "2"
      KETCD_LISTENERS: INSIDE://:9092,OUTSIDE://:29092
      KETCD_ADVERTISED_LISTENERS: INSIDE://broker-2:9092,OUTSIDE://localhost:29092
    ports: ["127.0.0.1:29092:29092", "127.0.0.1:29192:9192"]
    volumes: ["broker-2:/data"]

  broker-3:
    <<: *broker
    environment:
      <<: *settings
      KETCD_NODE_ID: "3"
      KETCD_LISTENERS: INSIDE://:9092,OUTSIDE://:39092
      KETCD_ADVERTISED_LISTENERS: INSIDE://broker-3:9092,OUTSIDE://localhost:39092
    ports: ["127.0.0.1:39092:39092", "127.0.0.1:39192:9192"]
    volumes: ["broker-3:/data"]

  # It keeps its schemas in the topic kafkasql-journal, so it needs no volume.
  registry:
    image: quay.io/apicurio/apicurio-registry-kafkasql:2.6.13.Final
    environment:
      KAFKA_BOOTSTRAP_SERVERS: broker-1:9092,broker-2:9092,broker-3:9092
    depends_on: [broker-1, broker-2, broker-3]
    # It may start before the three brokers that its topic needs.
    restart: on-failure
    ports: ["127.0.0.1:8081:8080"]

volumes:
  etcd:
  broker-1:
  broker-2:
  broker-3:
