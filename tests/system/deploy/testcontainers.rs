//! What the modules of Testcontainers do with the image `kafka`: they set variables, write a start script,
//! and wait for a line.

use harness::TIMEOUT;

use super::container::Container;

const COMMON: &str = "KAFKA_INTER_BROKER_LISTENER_NAME=BROKER KAFKA_BROKER_ID=1 \
    KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807 \
    KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0";
const KRAFT: &str = "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://\
    0.0.0.0:9094 KAFKA_NODE_ID=1 \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT \
    KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094";
const ZOOKEEPER: &str = "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092 \
    KAFKA_ZOOKEEPER_CONNECT=localhost:2181 \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT";

// The parts of the start scripts.
const ADVERTISE: &str =
    "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://$(hostname -i):9092";
const START_ZOOKEEPER: &str =
    "echo clientPort=2181 >zookeeper.properties\nzookeeper-server-start zookeeper.properties &";
const FORMAT: &str = concat!(
    "sed -i /KAFKA_ZOOKEEPER_CONNECT/d /etc/confluent/docker/configure\n",
    r#"echo 'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" "#,
    "-c /etc/kafka/kafka.properties' >>/etc/confluent/docker/configure",
);
const NO_CHECKS: &str = "echo '' >/etc/confluent/docker/ensure";
const READ_CONFIG: &str = ". /etc/confluent/docker/bash-config";
const STEPS: &str = "/etc/confluent/docker/configure\n/etc/confluent/docker/launch";
const RUN_CONFLUENT: &str = "/etc/confluent/docker/run";

// What the modules wait for.
const RUNNING: &str = "Transitioning from RECOVERY to RUNNING";
const SERVER_STARTED: &str = "Kafka Server started";
const ID_STARTED: &str = "[KafkaServer id=1] started";

/// Runs a start script. Each step is a command and the line to wait for after it. In the end, a group must
/// get a record.
fn assert_serves(shell: &str, variables: &[&str], script: &[&str], steps: &[(&str, &str)]) {
    let variables = format!("SHELL={shell} {COMMON} {}", variables.join(" "));
    let Some(mut container) = Container::start(&variables, &script.join("\n")) else { return };

    let options = format!("-b localhost:9093 --timeout {}s", TIMEOUT.as_secs());
    let client = format!(
        "echo works | ketcd topic produce t {options} && ketcd topic consume t -g g --from start -e -f 'it \
         %s\\n' {options} || exit"
    );
    for (command, awaited) in steps.iter().chain([&(&*client, "it works")]) {
        container.exec(command, awaited);
    }
}

#[test]
fn go_starts_confluent_local() {
    let rest = "KAFKA_REST_BOOTSTRAP_SERVERS=PLAINTEXT://0.0.0.0:9093";
    assert_serves(
        "bash",
        &[KRAFT, rest],
        &[READ_CONFIG, ADVERTISE, FORMAT, NO_CHECKS, STEPS],
        &[("", RUNNING)],
    );
}

#[test]
fn python_starts_cp_kafka_with_and_without_zookeeper() {
    assert_serves("sh", &[ZOOKEEPER], &[START_ZOOKEEPER, ADVERTISE, READ_CONFIG, STEPS], &[("", ID_STARTED)]);
    let id = "CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qk";
    assert_serves("sh", &[KRAFT, id], &[FORMAT, ADVERTISE, READ_CONFIG, STEPS], &[("", SERVER_STARTED)]);
}

#[test]
fn node_starts_cp_kafka_and_finds_the_port_of_zookeeper_open() {
    let variables = [ZOOKEEPER, "KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE=false"];
    let steps = [
        ("", ID_STARTED),
        ("until nc.openbsd -z localhost 2181; do sleep 0.1; done; echo port is open", "port is open"),
        (
            concat!(
                r"! printf 'GET / HTTP/1.0\r\n\r\n' | nc.openbsd localhost 2181 | grep HTTP ",
                "&& echo no web UI || exit",
            ),
            "no web UI",
        ),
    ];
    assert_serves("bash", &variables, &[ADVERTISE, NO_CHECKS, START_ZOOKEEPER, RUN_CONFLUENT], &steps);
}

#[test]
fn java_and_node_start_cp_kafka_without_zookeeper() {
    let id = "CLUSTER_ID=4L6g3nShT-eMCtK--X86sw";
    assert_serves("bash", &[KRAFT, id], &[ADVERTISE, NO_CHECKS, FORMAT, RUN_CONFLUENT], &[("", RUNNING)]);
    assert_serves("bash", &[KRAFT, id], &[ADVERTISE, RUN_CONFLUENT], &[("", RUNNING)]);
}

/// What `withSaslSslListener` sets, besides the listeners.
const SASL_SSL: &str = "KAFKA_SSL_PROTOCOL=TLSv1.2 KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512 \
    KAFKA_SSL_KEYSTORE_LOCATION=/etc/kafka/secrets/keytool.p12 KAFKA_SSL_KEYSTORE_PASSWORD=store-secret \
    KAFKA_SSL_KEYSTORE_TYPE=PKCS12 KAFKA_SSL_TRUSTSTORE_LOCATION=/etc/kafka/secrets/trust.p12 \
    KAFKA_SSL_TRUSTSTORE_PASSWORD=store-secret KAFKA_SSL_TRUSTSTORE_TYPE=PKCS12";
const SECURE_LISTENERS: &str =
    "KAFKA_LISTENERS=SECURE://0.0.0.0:9096,PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092";

/// A command that writes a record to the listener SECURE, and then prints `secure`.
fn produce_securely(settings: &str) -> String {
    format!(
        "echo a | ketcd topic produce s -b localhost:9096 --timeout {}s -X \
         ssl.truststore.location=/etc/kafka/secrets/trust.jks {settings} && echo it is secure || exit",
        TIMEOUT.as_secs()
    )
}

#[test]
fn node_adds_a_listener_with_sasl_ssl_and_its_user_with_and_without_zookeeper() {
    let map = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL";
    let advertise = format!("{ADVERTISE},SECURE://localhost:9096");
    let produce = produce_securely(
        "-X security.protocol=SASL_SSL -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=app-user -X \
         sasl.password=app-secret",
    );
    let add_user = "kafka-configs --alter --zookeeper localhost:2181 --entity-type users --entity-name \
        app-user --add-config 'SCRAM-SHA-512=[password=app-secret]' || exit";
    assert_serves(
        "bash",
        &[ZOOKEEPER, SASL_SSL, SECURE_LISTENERS, map],
        &[&advertise, NO_CHECKS, START_ZOOKEEPER, RUN_CONFLUENT],
        &[("", ID_STARTED), (add_user, ""), (&produce, "it is secure")],
    );

    let format = concat!(
        r#"echo 'kafka-storage format --ignore-formatted -t "4L6g3nShT-eMCtK--X86sw" "#,
        r#"-c /etc/kafka/kafka.properties \
        --add-scram "SCRAM-SHA-512=[name=app-user,password=app-secret]"' >>/etc/confluent/docker/configure"#,
    );
    let controller = format!("{SECURE_LISTENERS},CONTROLLER://0.0.0.0:9094 {map},CONTROLLER:PLAINTEXT");
    let steps = [("", RUNNING), (&*produce, "it is secure")];
    assert_serves("bash", &[KRAFT, SASL_SSL, &controller], &[&advertise, format, RUN_CONFLUENT], &steps);
}

#[test]
fn stores_and_their_passwords_are_found_by_the_names_of_their_files() {
    let stores = "KAFKA_SSL_KEYSTORE_FILENAME=keytool-key-password.jks \
        KAFKA_SSL_KEYSTORE_CREDENTIALS=store-password KAFKA_SSL_KEY_CREDENTIALS=key-password \
        KAFKA_SSL_TRUSTSTORE_FILENAME=trust.p12 KAFKA_SSL_TRUSTSTORE_CREDENTIALS=store-password \
        KAFKA_SSL_CLIENT_AUTH=required \
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURE:SSL";
    let produce = produce_securely(
        "-X security.protocol=SSL -X ssl.keystore.location=/etc/kafka/secrets/keytool.p12 -X \
         ssl.keystore.password=store-secret",
    );
    let script = [&format!("{ADVERTISE},SECURE://localhost:9096"), "/etc/kafka/docker/run"];
    assert_serves("bash", &[SECURE_LISTENERS, stores], &script, &[("", RUNNING), (&produce, "it is secure")]);
}

#[test]
fn java_and_rust_start_apache_kafka() {
    let id = "CLUSTER_ID=5L6g3nShT-eMCtK--X86sw";
    assert_serves(
        "bash",
        &[KRAFT, id],
        &[ADVERTISE, "/etc/kafka/docker/run"],
        &[("", RUNNING), ("", SERVER_STARTED)],
    );
}

#[test]
fn dotnet_starts_both_with_a_comma_after_the_last_listener() {
    let advertise = format!("{ADVERTISE},");
    assert_serves("bash", &[KRAFT], &[&advertise, "exec /etc/kafka/docker/run"], &[("", RUNNING)]);
    let script = [NO_CHECKS, START_ZOOKEEPER, &advertise, "exec /etc/confluent/docker/run"];
    assert_serves("bash", &[ZOOKEEPER], &script, &[("", ID_STARTED)]);
}

#[test]
fn rust_starts_cp_kafka_and_then_changes_the_advertised_address() {
    // Nothing listens at the first address.
    let variables = [ZOOKEEPER, "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:1,BROKER://localhost:9092"];
    let alter = "(kafka-configs --alter --bootstrap-server 0.0.0.0:9092 --entity-type brokers --entity-name \
        1 --add-config 'advertised.listeners=[PLAINTEXT://127.0.0.1:9093,BROKER://localhost:9092]' \
        >/dev/null) || exit";
    let steps = [("", "Creating new log file"), (alter, "Checking need to trigger auto leader balancing")];
    assert_serves("bash", &variables, &[START_ZOOKEEPER, READ_CONFIG, STEPS], &steps);
}
