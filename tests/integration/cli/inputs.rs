//! Inputs as people save them, and inputs with a line that cannot be written.

use std::io::Write as _;
use std::process::Stdio;

use harness::{Broker, program};

const TOO_LARGE: usize = 2 << 20;

#[test]
fn lines_before_a_bad_line_are_written_and_the_error_names_it() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "cli-bad-line";
    broker.run(&["topic", "create", topic, "-p", "2"]).ok();
    let too_large = format!("a:1\nb:2\nc:{}\nd:4\n", "x".repeat(TOO_LARGE));
    for (input, cause) in [
        ("a:1\nb:2\nnothing\nd:4\n", "no \":\" in"),
        ("a:1\nb:2\n\nd:4\n", "the line is empty"),
        (&too_large, "MESSAGE_TOO_LARGE"),
    ] {
        let ended = broker.run_with(&["topic", "produce", topic, "-k", ":"], input);
        assert_eq!(ended.code, 1, "{ended:?}");
        assert!(ended.stderr.contains(cause) && ended.stderr.contains("--> line 3\n"), "{ended:?}");
        assert!(ended.stderr.contains("written: 2 records\n"), "{ended:?}");
    }
    broker.run_with(&["topic", "produce", topic, "-k", ":"], "a:1\nb:2\n\n").ok();
    let written = broker.run(&["topic", "consume", topic, "--from", "start", "-e"]).ok();
    let mut written: Vec<_> = written.lines().collect();
    written.sort_unstable();
    assert_eq!(written, ["1", "1", "1", "1", "2", "2", "2", "2"]);
}

#[test]
fn values_have_no_carriage_return_if_lines_end_as_on_windows() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "cli-crlf";
    broker.run(&["topic", "create", topic, "-p", "1"]).ok();
    broker.run_with(&["topic", "produce", topic], "one\r\n\r\ntwo\r\n").ok();
    let written = broker.run(&["topic", "consume", topic, "--from", "start", "-e", "-f", "%s;"]).ok();
    assert_eq!(written, "one;;two;");
}

/// The text as Notepad, PowerShell and older editors save it.
fn saved(text: &str) -> [(&'static str, Vec<u8>); 5] {
    let marked = format!("\u{feff}{text}");
    [
        ("CRLF", text.replace('\n', "\r\n").into_bytes()),
        ("UTF-8 with a byte order mark", marked.clone().into_bytes()),
        ("UTF-16", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("spaces at line ends", text.replace('\n', " \t\n").into_bytes()),
        ("Latin-1", text.chars().map(|c| u8::try_from(c).unwrap()).collect()),
    ]
}

#[test]
fn client_settings_and_passwords_are_read_in_every_encoding_of_editors() {
    let broker = Broker::start_ephemeral(&["--sasl"]);
    let folder = harness::directory();
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let admin = std::fs::read(broker.data().join("security/client/librdkafka.conf")).unwrap();
    let admin = format!("# für Clients\n{}", String::from_utf8(admin).unwrap());
    for (how, bytes) in saved(&admin) {
        std::fs::write(file("admin"), bytes).unwrap();
        let listed = broker.run(&["topic", "list", "--command-config", &file("admin")]);
        assert_eq!(listed.code, 0, "{how}: {listed:?}");
    }
    for (how, bytes) in saved("größer\n") {
        std::fs::write(file("password"), bytes).unwrap();
        let add = ["user", "add", "anna", "--replace", "--password-file", &file("password")];
        broker.run(&[&add[..], &["--command-config", &file("admin")]].concat()).ok();
        let login =
            ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", "sasl.username=anna"];
        let login = login.into_iter().chain(["sasl.password=größer"]).flat_map(|setting| ["-X", setting]);
        let listed = broker.run(&["topic", "list"].into_iter().chain(login).collect::<Vec<_>>());
        assert_eq!(listed.code, 0, "{how}: {listed:?}");
    }
}

#[test]
fn lines_are_sent_in_batches_that_the_topic_takes() {
    let broker = Broker::start_ephemeral(&[]);
    let topic = "cli-small-batches";
    broker.run(&["topic", "create", topic, "-p", "1", "-c", "max.message.bytes=2000"]).ok();
    let lines = format!("{}\n", "x".repeat(99)).repeat(100);
    broker.run_with(&["topic", "produce", topic], &lines).ok();
    let written = broker.run(&["topic", "consume", topic, "--from", "start", "-e"]).ok();
    assert_eq!(written, lines);
}

#[test]
fn whole_input_is_one_record_with_exactly_its_bytes() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    let folder = harness::directory();
    let file = folder.path().join("picture");
    std::fs::write(&file, b"\xff\xfe\0\r\n\n").unwrap();

    broker.run(&["topic", "produce", "t", "--whole", "-f", file.to_str().unwrap()]).ok();
    let ended = broker
        .run_with(&["topic", "produce", "t", "--whole", "-f", "-", "--key", "k"], "{\n  \"id\": 1\n}\n");
    assert!(!ended.stderr.contains("warning"), "{ended:?}");

    let sizes = broker.run(&["topic", "consume", "t", "--from", "start", "-e", "-f", "%k:%S "]).ok();
    assert_eq!(sizes, ":6 k:14 ");
}

#[test]
fn indented_json_record_is_read_whole_in_every_encoding_of_editors() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    let folder = harness::directory();
    let file = folder.path().join("record.json");

    for (how, bytes) in saved("{\n  \"key\": \"k\",\n  \"value\": \"v\"\n}\n") {
        std::fs::write(&file, bytes).unwrap();
        let ended =
            broker.run(&["topic", "produce", "t", "--whole", "-i", "json", "-f", file.to_str().unwrap()]);
        assert_eq!(ended.code, 0, "{how}: {ended:?}");
    }
    assert_eq!(
        broker.run(&["topic", "consume", "t", "--from", "start", "-e", "-f", "%k%s"]).ok(),
        "kv".repeat(5)
    );
}

#[test]
fn document_that_is_split_into_lines_gets_a_warning_and_lines_of_json_get_none() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    let warns = |input| broker.run_with(&["topic", "produce", "t"], input).stderr.contains("--whole");

    assert!(warns("{\n  \"id\": 1\n}\n"));
    assert!(warns("<?xml version=\"1.0\"?>\n<a/>\n"));
    assert!(!warns("{\"id\": 1}\n{\"id\": 2}\n"));
}

#[test]
fn line_that_a_terminal_has_cut_is_not_stored() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    let produce =
        format!("{} topic produce t -b {} --timeout 1m", program::path().display(), broker.bootstrap());
    let mut script = harness::process::command("script");
    script.args(["-qec", &produce, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());

    let terminal = script.spawn().unwrap();
    terminal
        .stdin
        .as_ref()
        .unwrap()
        .write_all(format!("short\n{}\n\x04", "x".repeat(5_000)).as_bytes())
        .unwrap();
    let ended = terminal.wait_with_output().unwrap();
    let screen = String::from_utf8(ended.stdout).unwrap();
    assert!(ended.status.code() == Some(1) && screen.contains("cut line 2"), "{screen}");
    assert_eq!(broker.run(&["topic", "consume", "t", "--from", "start", "-e"]).ok(), "short\n");
}
