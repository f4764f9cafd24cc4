//! Secrets in the configuration, in requests and in etcd never appear in the log.

use harness::program::ketcd;
use harness::{Broker, directory, eventually_blocking};

/// Also: what a client may not do, and changes of users and access rules, have a line each that names the
/// client.
#[test]
fn log_has_lines_about_security_decisions_without_secrets() {
    let folder = directory();
    let file = |name: &str, text: &str| {
        let file = folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        file.display().to_string()
    };
    let settings = [
        "--sasl",
        "--log-level",
        "trace",
        "--set",
        "allow.everyone.if.no.acl.found=false",
        "--set",
        "admin.token=token-of-the-admin-port",
    ];
    let data = folder.path().join("data");
    let node = Broker::dev(&data, &settings).started();

    let address = node.bootstrap();
    let admin = data.join("security/client/librdkafka.conf").display().to_string();
    let run = |login: &str, arguments: &[&str]| {
        let connection = ["--bootstrap", &address, "--command-config", login];
        ketcd(&[arguments, &connection[..]].concat())
    };
    for command in [
        &["topic", "create", "orders"][..],
        &["user", "add", "bob", "--password-file", &file("bob", "password-of-bob")],
        &["acl", "add", "--user", "carol", "--operation", "read", "--topic", "orders"],
    ] {
        let (code, output) = run(&admin, command);
        assert_eq!(code, 0, "{command:?}: {output}");
    }
    let login = |password: &str| {
        let login =
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=bob\nsasl.password=";
        file(password, &format!("{login}{password}\n"))
    };
    let (_, denied) = run(&login("password-of-bob"), &["topic", "delete", "orders", "--yes"]);
    assert!(denied.contains("TOPIC_AUTHORIZATION_FAILED"), "{denied}");
    let (_, failed) = run(&login("wrong-password"), &["topic", "list"]);
    assert!(failed.contains("wrong user or password"), "{failed}");
    node.wait_for_line(0, "wrong user or password");

    for parts in [
        ["User:admin", "changed credentials of user bob"],
        ["User:admin", "created ACLs of Topic orders (Literal): Allow Read to User:carol from *"],
        ["User:bob", "a request was denied"],
    ] {
        let has_both = |line: &str| parts.iter().all(|part| line.contains(part));
        eventually_blocking(&format!("a line has {parts:?}"), || node.output().lines().any(has_both));
    }
    let log = node.output();
    let of_admin = std::fs::read_to_string(data.join("security/password")).unwrap();
    let of_etcd = std::fs::read_to_string(data.join("metadata.password")).unwrap();
    for secret in ["token-of-the-admin-port", "password-of-bob", "wrong-password", &of_admin, &of_etcd] {
        let leaks: Vec<_> = log.lines().filter(|line| line.contains(secret.trim())).collect();
        assert!(leaks.is_empty(), "{secret}: {leaks:#?}");
    }
}
