//! The images without arguments: their default listener yields to variables and files.

use super::container::Container;

const SASL: &str = "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN \
    KAFKA_OPTS=-Djava.security.auth.login.config=/jaas";
const JAAS: &str = "KafkaServer { PlainLoginModule required username=app password=one user_app=one; };";
const LOGIN: &str = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=app \
    -X sasl.password=one";

/// The command line of the last stage of the Dockerfile.
fn default_command() -> String {
    let dockerfile = std::fs::read_to_string("deploy/Dockerfile").unwrap();
    let line = dockerfile.lines().rev().find_map(|line| line.strip_prefix("CMD ")).unwrap();
    format!("ketcd {}", serde_json::from_str::<Vec<String>>(line).unwrap().join(" "))
}

/// Starts `command` with `settings` before it, and with `file` as the text of `/file`.
fn start(command: &str, settings: &str, file: &str) -> Option<Container> {
    let mut container = Container::start(&format!("SHELL=sh {SASL}"), "")?;
    container.ok(&format!("echo '{JAAS}' >/jaas; echo '{file}' >/file"));
    container.ok(&format!("{settings} {command} &"));
    Some(container)
}

/// Waits until a client with these options is served. Fails if the broker ends.
fn until_served(container: &mut Container, options: &str) {
    container.ok(&format!("until ketcd topic list {options}; do kill -0 $! || exit; sleep 0.1; done"));
}

/// Asserts that the broker is reached beyond the address `localhost`, and only with a login.
fn assert_requires_login(container: &mut Container) {
    until_served(container, &format!("-b 127.0.0.2:9092 {LOGIN}"));
    container.fails("ketcd topic create open -b 127.0.0.2:9092", 69, "may require TLS or SASL");
}

#[test]
fn clients_of_the_host_are_served_if_nothing_names_a_listener() {
    for (settings, port) in [("", 9092), ("KETCD_CONFIG=/file", 9092), ("KETCD_PORT=19092", 19092)] {
        let Some(mut container) = start(&default_command(), settings, "num.partitions=2") else { return };
        until_served(&mut container, &format!("-b 127.0.0.2:{port}"));
        container.ok(&format!("ketcd cluster brokers -b 127.0.0.2:{port} | grep localhost:{port}"));
    }
}

#[test]
fn secure_listener_of_a_variable_or_a_file_replaces_the_open_one() {
    for (settings, file) in [
        (
            "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092 \
             KAFKA_ADVERTISED_LISTENERS=SASL_PLAINTEXT://localhost:9092",
            "",
        ),
        ("KETCD_LISTENERS=SASL_PLAINTEXT://:9092 KETCD_PORT=9092", ""),
        ("KAFKA_ADVERTISED_LISTENERS=SASL_PLAINTEXT://localhost:9092", ""),
        ("KETCD_CONFIG=/file", "listeners=SASL_PLAINTEXT://:9092"),
        ("KETCD_CONFIG=/file", "advertised.listeners=SASL_PLAINTEXT://localhost:9092"),
    ] {
        let Some(mut container) = start(&default_command(), settings, file) else { return };
        assert_requires_login(&mut container);
    }
}

#[test]
fn default_address_of_the_image_kafka_yields_to_a_file() {
    let file = "advertised.listeners=SASL_PLAINTEXT://localhost:9092";
    let Some(mut container) = start("/etc/kafka/docker/run", "KETCD_CONFIG=/file", file) else { return };
    assert_requires_login(&mut container);
}
