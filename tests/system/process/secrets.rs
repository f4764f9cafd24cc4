//! Secrets in the configuration, in requests and in etcd never appear in the log, in the output of commands,
//! or in files that other users can read.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use harness::process::Process;
use harness::program::{self, ketcd};
use harness::{Broker, directory, eventually_blocking};

/// Also: what a client may not do, and changes of users and access rules, have a line each that names the
/// client.
#[test]
fn log_has_lines_about_security_decisions_without_secrets() {
    let folder = directory();
    let file = |name: &str, text: &str| {
        let file = folder.path().join(name);
        fs::write(&file, text).unwrap();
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
    let of_admin = fs::read_to_string(data.join("security/password")).unwrap();
    let of_etcd = fs::read_to_string(data.join("metadata.password")).unwrap();
    for secret in ["token-of-the-admin-port", "password-of-bob", "wrong-password", &of_admin, &of_etcd] {
        let leaks: Vec<_> = log.lines().filter(|line| line.contains(secret.trim())).collect();
        assert!(leaks.is_empty(), "{secret}: {leaks:#?}");
    }
}

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

#[test]
fn secrets_in_urls_are_hidden_wherever_settings_are_shown() {
    let keys =
        ["schema.registry.url", "sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.token.endpoint.url"];
    for (url, shown) in [
        ("https://ann:hush@127.0.0.1:1/a", "https://(hidden)@127.0.0.1:1/a"),
        ("https://ann:hush@/hush#,hush@127.0.0.1:1", "https://(hidden)@127.0.0.1:1"),
        ("https://ann:hush?hush@127.0.0.1:1", "https://(hidden)"),
        ("https://127.0.0.1:1/a?key=hush", "https://127.0.0.1:1/a?(hidden)"),
        ("ann:hush@127.0.0.1:1", "(hidden)@127.0.0.1:1"),
    ] {
        let settings = keys.map(|key| format!("{key}={url}"));
        let set: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
        let broker = Broker::start_ephemeral(&set);
        let id = broker.run(&["cluster", "brokers", "-o", "json"]).json()[0]["id"].to_string();
        let outputs = [
            ketcd(&[&["config", "show", "--dev", "--origin"], &set[..], &set].concat()).1,
            ketcd(&[&["config", "explain", keys[0], "--dev"], &set[..]].concat()).1,
            broker.run(&["config", "describe", "--broker", &id, "--all", "-o", "json"]).ok(),
            broker.admin(&format!("/api/broker?id={id}")).1,
        ];
        for output in outputs {
            assert!(output.contains(shown) && !output.contains("hush"), "{output}");
        }
        assert!(!broker.output().contains("hush"), "{}", broker.output());
    }
}

#[test]
fn errors_about_urls_leave_their_secrets_out() {
    let keys = "sasl.oauthbearer.jwks.endpoint.url";
    let oauth = [
        "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
        "sasl.oauthbearer.expected.audience=kafka",
        "sasl.oauthbearer.expected.issuer=shop",
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=1",
    ];
    for setting in [
        "etcd.endpoints=http://root:hush,hush@127.0.0.1:1".to_owned(),
        "remote.storage.endpoint=http://ann:hush@127.0.0.1:1".to_owned(),
        format!("{keys}=ftp://ann:hush@127.0.0.1:1"),
        format!("{keys}=http://ann:hush@127.0.0.1:1/keys?key=hush"),
    ] {
        let data = directory();
        let mut broker = Broker::dev(data.path(), &["--sasl"]);
        broker.add_settings(&oauth);
        broker.add_settings(&[setting]);
        assert!(!broker.serves_or_ends());
        // The last lines may still be in the pipe.
        broker.wait();
        let output = broker.output();
        assert!(output.contains("(hidden)") && !output.contains("hush"), "{output}");
    }
}

#[test]
fn keys_in_etcd_are_printed_without_credentials() {
    let broker = Broker::start_ephemeral(&[]);
    broker.run_with(&["user", "add", "ann", "--password-file", "-"], "secret").ok();
    let etcd = broker.embedded_etcd();
    let hidden = [r#""SCRAM-SHA-256":"(hidden)""#, r#""SCRAM-SHA-512":"(hidden)""#];

    for options in [&["--cluster", "dev"][..], &["--prefix", "/ketcd"], &["-o", "json"]] {
        let output = program::run(&[&["meta", "get", "users/", "--etcd", &etcd][..], options].concat()).ok();
        let output = output.replace(' ', "");
        assert!(hidden.iter().any(|entry| output.contains(entry)), "{output}");
        let credentials = output.matches(r#""SCRAM-SHA-256":"#).chain(output.matches(r#""SCRAM-SHA-512":"#));
        assert_eq!(output.matches("(hidden)").count(), credentials.count(), "{output}");
    }
    let mut watch =
        Process::new("watch", program::path(), &["meta", "watch", "--from", "1", "--etcd", &etcd]);
    watch.spawn();
    let line = watch.wait_for_line(0, "config/users/ann");
    assert!(hidden.iter().any(|entry| line.contains(entry)), "{line}");
}

/// The files below `folder` that contain `text`, each with whether every user of the machine can read it.
fn files_with(folder: &Path, text: &str) -> Vec<(PathBuf, bool)> {
    let mut found = Vec::new();
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        // A running broker replaces some files.
        let Ok(metadata) = fs::metadata(&path) else { continue };
        let is_public = metadata.permissions().mode() & 0o004 != 0;
        if metadata.is_dir() {
            found.extend(files_with(&path, text).into_iter().map(|(file, is)| (file, is && is_public)));
        } else if String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).contains(text) {
            found.push((path, is_public));
        }
    }
    found
}

#[track_caller]
fn assert_private(folder: &Path, text: &str, expected: &[&str]) {
    let found = files_with(folder, text);
    assert!(found.iter().all(|(_, is_public)| !is_public), "{found:#?}");
    for name in expected {
        assert!(found.iter().any(|(path, _)| path.to_string_lossy().contains(name)), "{name}: {found:#?}");
    }
}

#[test]
fn other_users_cannot_read_files_with_credentials() {
    const USER: &str = "user-with-a-password";
    let data = directory();
    let [store, backups] = ["metadata.redb", "tiered-store/backup"].map(|name| data.path().join(name));
    let arguments = ["--tiered", "--set", "remote.storage.backup.interval.ms=1000"];
    let mut broker = Broker::dev(data.path(), &arguments).started();
    let add_and_back_up = |broker: &Broker, user: &str| {
        broker.run_with(&["user", "add", user, "--password-file", "-"], "secret").ok();
        eventually_blocking("the bucket has the user", || !files_with(&backups, user).is_empty());
    };
    add_and_back_up(&broker, USER);
    broker.stop();
    assert_private(data.path(), USER, &["metadata.redb", "backup/", "ketcd-metadata"]);

    fs::set_permissions(&store, Permissions::from_mode(0o644)).unwrap();
    fs::set_permissions(&backups, Permissions::from_mode(0o775)).unwrap();
    broker.start();
    add_and_back_up(&broker, "second-user");
    broker.stop();
    let modes = [&store, &backups].map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o600, 0o770], "a group that may write keeps its access");

    program::run(&["export-kraft", data.path().to_str().unwrap()]).ok();
    assert_private(data.path(), USER, &["__cluster_metadata-0"]);
}

#[test]
fn local_cluster_with_acls_protects_its_files_and_its_etcd() {
    let data = directory();
    let arguments = ["--nodes", "2", "--set", AUTHORIZER, "--set", "super.users=User:ANONYMOUS"];
    let cluster = Broker::dev(data.path(), &arguments).started();

    let password = fs::read_to_string(data.path().join("metadata.password")).unwrap();
    assert_private(data.path(), &password, &["node-1.properties"]);
    let (code, output) = ketcd(&["meta", "get", "--etcd", &cluster.embedded_etcd()]);
    assert!(code != 0 && !output.contains("brokers/live"), "{output}");
    cluster.run(&["topic", "create", "orders", "-r", "2"]).ok();
}
