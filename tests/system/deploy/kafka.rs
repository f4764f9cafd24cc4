//! `deploy/kafka/run` as a replacement for the start scripts of other images.

use harness::{Ports, Process, program};

/// Starts the script with these variables, waits for the line that other programs wait for, and creates a
/// topic on the broker at `port`.
fn assert_starts(variables: &[(&str, &str)], port: u16, login: &[&str]) {
    let folder = harness::directory();
    let path = format!("PATH={}:/usr/bin:/bin", program::path().parent().unwrap().display());
    // The path that the image sets, in a folder of this test.
    let data = format!("KAFKA_LOG_DIR={}", folder.path().join("data").display());
    let mut arguments = vec!["-i".to_owned(), path, data, "KETCD_ADMIN_LISTEN=".to_owned()];
    arguments.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
    arguments.push("deploy/kafka/run".to_owned());
    let mut script = Process::new("the script", "env", &arguments);
    script.spawn();
    script.wait_for_line(0, "Transitioning from RECOVERY to RUNNING");
    program::run(&[&["topic", "create", "orders", "-b", &format!("localhost:{port}")], login].concat()).ok();
    assert!(folder.path().join("data/meta.properties").is_file());
}

#[test]
fn users_of_bitnamis_variables_can_log_in() {
    let ports = Ports::reserve();
    let port = ports.first();
    let variables = [
        ("KAFKA_CFG_NODE_ID", "0"),
        ("KAFKA_CFG_PROCESS_ROLES", "controller,broker"),
        ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "0@kafka:9093"),
        ("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CFG_LISTENERS", &*format!("CLIENT://:{port},CONTROLLER://:9093")),
        ("KAFKA_CFG_ADVERTISED_LISTENERS", &format!("CLIENT://localhost:{port}")),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT"),
        ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "CLIENT"),
        ("KAFKA_CFG_SASL_ENABLED_MECHANISMS", "PLAIN,SCRAM-SHA-256"),
        ("KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "PLAIN"),
        ("KAFKA_CLIENT_USERS", "ann,ben"),
        ("KAFKA_CLIENT_PASSWORDS", "one,two"),
        ("KAFKA_INTER_BROKER_USER", "broker"),
        ("KAFKA_INTER_BROKER_PASSWORD", "three"),
    ];
    let login = [
        "security.protocol=SASL_PLAINTEXT",
        "sasl.mechanism=PLAIN",
        "sasl.username=ben",
        "sasl.password=two",
    ];
    let login: Vec<&str> = login.iter().flat_map(|setting| ["-X", setting]).collect();
    assert_starts(&variables, port, &login);
}
