//! `ketcd config`, and the errors of a broker that cannot start.

use std::ffi::OsStr;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt as _;

use harness::program::{command, run};
use tempfile::TempDir;

const INVALID_CONFIG: &str =
    "node.id=x\nadvertised.listeners=PLAINTEXT://0.0.0.0:9092\nlog.retention.mss=1\n";

fn bad_file() -> (TempDir, String) {
    let directory = harness::directory();
    let path = directory.path().join("server.properties");
    std::fs::write(&path, INVALID_CONFIG).unwrap();
    let text = path.to_str().unwrap().to_owned();
    (directory, text)
}

#[test]
fn all_errors_of_a_file_are_printed_in_one_run_with_exit_code_78() {
    let (_directory, file) = bad_file();
    for args in [&["config", "check", &file][..], &["broker", "--config", &file]] {
        let ended = run(args);
        assert_eq!(ended.code, 78, "{args:?}: {ended:?}");
        for part in [
            "error: node.id = \"x\" must be a whole number",
            &format!("  --> {file}:1"),
            "error: advertised.listeners = \"PLAINTEXT://0.0.0.0:9092\" cannot be advertised",
            &format!("  --> {file}:2"),
            "help: did you mean log.retention.ms?",
        ] {
            assert!(ended.stderr.contains(part), "{args:?}: no {part:?} in {}", ended.stderr);
        }
    }
}

#[test]
fn check_reads_the_certificates() {
    let directory = harness::directory();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let file = path("server.properties");
    let certificate = path("broker.pem");
    let keys = "node.id=1\netcd.endpoints=embedded\nlisteners=SSL://127.0.0.1:9092\nssl.keystore.location=";
    std::fs::write(&file, format!("{keys}{certificate}\n")).unwrap();
    std::fs::write(&certificate, "nothing").unwrap();
    let ended = run(&["config", "check", &file]);
    assert_eq!(ended.code, 78, "{ended:?}");
    assert!(ended.stderr.contains(&format!("{certificate}: there is no private key")), "{}", ended.stderr);
    std::fs::remove_file(&certificate).unwrap();
    let ended = run(&["config", "check", &file]);
    assert!(ended.code == 78 && ended.stderr.contains(&certificate), "{ended:?}");
}

#[test]
fn known_key_is_explained_and_unknown_key_fails() {
    let text = run(&["config", "explain", "min.insync.replicas"]).ok();
    assert!(text.starts_with("min.insync.replicas  int  default 1   now 1 (default)\n"), "{text}");
    let json = run(&["config", "explain", "min.insync.replicas", "-o", "json"]).json();
    assert_eq!(json["default"], "1");
    assert_eq!(json["origin"], "default");
    let unknown = run(&["config", "explain", "nope"]);
    assert_eq!(unknown.code, 1, "{unknown:?}");
    assert!(unknown.stderr.contains("help: "), "{unknown:?}");
    let keys = run(&["config", "list", "-o", "json"]).json();
    assert!(keys.as_array().unwrap().iter().any(|key| key["name"] == "log.dirs"), "{keys}");
}

#[test]
fn explanation_hides_the_secrets_of_related_keys() {
    let directory = harness::directory();
    let file = directory.path().join("server.properties");
    std::fs::write(&file, "admin.token=hush-hush\n").unwrap();
    let text = run(&["config", "explain", "admin.tls", "--config", file.to_str().unwrap()]).ok();
    assert!(text.contains("admin.token") && !text.contains("hush"), "{text}");
}

#[test]
fn taken_port_is_an_error_and_no_other_port_is_used() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let ended = run(&["dev", "--ephemeral", "--port", &port]);
    assert!(![0, 2].contains(&ended.code), "{ended:?}");
    assert!(ended.stderr.contains(&port) && ended.stderr.contains("help: "), "{}", ended.stderr);
}

#[test]
fn texts_are_read_in_the_encodings_in_which_people_save_them() {
    let directory = harness::directory();
    let utf_16 = "\u{feff}broker.rack=Zürich\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let show = |command: &mut std::process::Command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    for (name, bytes) in [
        ("latin-1.properties", b"broker.rack=Z\xfcrich\n".to_vec()),
        ("utf-8.properties", "broker.rack=Zürich\n".into()),
        ("utf-16.properties", utf_16),
        ("MARKED.TOML", "\u{feff}broker.rack = \"Zürich\"\n".into()),
    ] {
        let file = directory.path().join(name);
        std::fs::write(&file, bytes).unwrap();
        let shown = show(command().args(["config", "show", "--config"]).arg(&file));
        assert!(shown.contains("Zürich"), "{name}: {shown}");
    }
    let rack = OsStr::from_bytes(b"Z\xfcrich");
    let shown = show(command().args(["config", "show"]).env("KETCD_BROKER_RACK", rack));
    assert!(shown.contains("Zürich"), "{shown}");
}
