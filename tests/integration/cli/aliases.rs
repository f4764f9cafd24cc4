//! Options of other tools, and what commands do on a terminal.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use harness::program::{self, run};
use harness::{Broker, eventually_blocking};

#[test]
fn options_of_kafkas_tools_work() {
    let broker = Broker::start_ephemeral(&[]);
    let run = |words: &str| {
        run(&words.split(' ').chain(["--bootstrap-server", &broker.bootstrap()]).collect::<Vec<_>>()).ok()
    };
    run("topic create --topic a --topic=b -t c -td --partitions 2 --replication-factor 1");
    assert_eq!(run("topic list -o plain").lines().count(), 4);
    broker.run_with(&["topic", "produce", "-t", "a", "--partition", "0"], "one\ntwo\n").ok();
    assert_eq!(run("topic consume --topic a --from-beginning --max-messages 1 --group g"), "one\n");
    assert!(run("group lag --group g -t a").contains("total lag: g 1"));
}

#[test]
fn short_options_of_kcat_work() {
    let broker = Broker::start_ephemeral(&["--topic", "a:3"]);
    let produced = broker.run_with(&["topic", "produce", "a", "-p", "2", r"-K\t"], "k\tone\nk\ttwo\n");
    assert_eq!(produced.stderr, "produced 2 records to a\n");

    let read =
        broker.run(&["topic", "consume", "a", "-p", "1,2", "-c1", "-e", "--from=start", "-f", "%p %k %s"]);
    assert!(read.stdout == "2 k one" && read.stderr.is_empty(), "{read:?}");
}

#[test]
fn option_with_another_meaning_in_kcat_says_what_was_understood() {
    let broker = Broker::start_ephemeral(&["--topic", "a:1"]);
    let produced = broker.run_with(&["topic", "produce", "a", "-k", "user1"], "id=user1,n=1\n");
    assert!(produced.code == 0 && produced.stderr.contains("-k is the separator"), "{produced:?}");

    for (words, printed, said) in [
        ("topic consume a --from start -e --format json", "json", "-o json"),
        ("topic consume a -c 0", "", "no limit"),
        ("topic consume a -e", "", "--from start"),
        ("topic consume a -e -g new", "", "--from start"),
    ] {
        let ended = broker.run(&words.split(' ').collect::<Vec<_>>());
        assert!(
            ended.code == 0 && ended.stdout == printed && ended.stderr.contains(said),
            "{words}: {ended:?}"
        );
    }
}

#[test]
fn idle_consumer_ends_after_the_last_record_and_commits_it() {
    let broker = Broker::start_ephemeral(&["--topic", "a:1"]);
    broker.run_with(&["topic", "produce", "a"], "one\ntwo\n").ok();
    let read = |more: &[&str]| {
        broker
            .run(&[&["topic", "consume", "a", "--from", "start", "--idle-timeout", "1ms"], more].concat())
            .ok()
    };

    assert_eq!(read(&[]), "one\ntwo\n");
    assert_eq!(read(&["-g", "g"]), "one\ntwo\n");
    assert_eq!(read(&["-g", "g"]), "");
}

#[test]
fn wrong_option_names_the_right_one() {
    for (words, right) in [
        ("topic list --zookeeper z:2181", "'--bootstrap'"),
        ("topic consume a --offset 5", "'--from'"),
        ("topic consume a --property print.key=true", "'--format'"),
        ("topic produce a --property parse.key=true", "'--key-separator'"),
        ("topic create a --partitons 5", "'--partitions'"),
        ("topic consume a -K :", "'--format'"),
        ("topic consume a -o beginning", "'--from'"),
        ("topic consume a -o -5", "'--from'"),
        ("topic consume a --timeout-ms 5", "'--idle-timeout'"),
        ("topic produce a -p -1", "'--partition'"),
        ("topic produce a -c 5", "'head -n N'"),
        ("topic --list", "'list'"),
        ("dev go test", "after '--'"),
    ] {
        let ended = run(&words.split(' ').collect::<Vec<_>>());
        assert!(ended.code == 2 && ended.stderr.contains(right), "{words}: {ended:?}");
    }
}

#[test]
fn missing_topic_is_a_failure_and_not_worth_another_try() {
    let broker = Broker::start_ephemeral(&[]);
    for words in [
        "topic delete nosuch -y",
        "topic delete --id ASNFZ4mrze_-3LqYdlQyEA -y",
        "topic alter nosuch -p 2",
        "config describe --topic nosuch",
    ] {
        assert_eq!(broker.run(&words.split(' ').collect::<Vec<_>>()).code, 1, "{words}");
    }
}

#[test]
fn why_gives_the_same_answer_from_a_broker_as_from_etcd() {
    let broker = Broker::start_ephemeral(&["--topic", "orders:2"]);
    let from_etcd = || run(&["why", "orders-1", "--etcd", &broker.embedded_etcd(), "--timeout", "1m"]).ok();
    // The audit trail is written after the change.
    eventually_blocking("the creation is in the trail", || from_etcd().contains("created topic orders"));
    assert_eq!(broker.run(&["why", "orders-1"]).ok(), from_etcd());
    let with_variable = |brokers: &str, more: &[&str]| {
        let output = program::command()
            .args(["why", "orders-1", "--timeout", "1m"])
            .args(more)
            .env("KETCD_BROKERS", brokers)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    assert_eq!(with_variable(&broker.bootstrap(), &[]), from_etcd());
    assert_eq!(with_variable("127.0.0.1:1", &["--etcd", &broker.embedded_etcd()]), from_etcd());
    assert!(broker.run(&["why", "orders-2"]).stderr.contains("has 2 partitions"));
}

#[test]
fn file_of_variables_is_checked_as_variables() {
    let folder = harness::directory();
    let file = folder.path().join("kafka.env");
    let check = |listeners: &str| {
        std::fs::write(
            &file,
            format!(
                "# one\r\nexport KETCD_ETCD_ENDPOINTS=embedded # two\r\nKAFKA_LISTENERS=\"{listeners}\"\r\n"
            ),
        )
        .unwrap();
        run(&["config", "check", file.to_str().unwrap()])
    };
    assert!(!check("PLAINTEXT://localhost:9092").ok().contains("KAFKA_LISTENERS"));
    let wrong = check("PLAINTEXT://localhost:port");
    assert!(wrong.code == 78 && wrong.stderr.contains("KAFKA_LISTENERS"), "{wrong:?}");
}

/// The lines of a running process up to the first one with `last`. Then it is killed.
fn lines_until(mut child: Child, last: &str) -> String {
    let mut output = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    while !text.contains(last) && output.read_line(&mut text).unwrap() > 0 {}
    child.kill().unwrap();
    child.wait().unwrap();
    text
}

#[test]
fn start_screen_says_that_the_broker_has_joined_another_etcd() {
    let first = Broker::start_ephemeral(&[]);
    let etcd = &first.embedded_etcd();
    let data = harness::directory();
    let second = Broker::dev(data.path(), &["--set", "node.id=7"])
        .with_environment("KETCD_ETCD_ENDPOINTS", etcd)
        .started();
    let output = second.output();
    let screen = &output[..output.find("ready in").unwrap()];
    assert!(
        screen.contains("node 7 of the cluster") && screen.contains(etcd) && !screen.contains("embedded"),
        "{screen}"
    );
}

/// Runs commands on a terminal of 50 columns, with `script` of util-linux.
fn on_terminal(broker: &Broker, commands: &str) -> Child {
    let mut script = harness::process::command("script");
    script.args(["-qec", &format!("stty cols 50 rows 24; {commands}"), "/dev/null"]);
    script
        .env("KETCD", program::path())
        .env("KETCD_TIMEOUT", "1m")
        .env("KETCD_BROKERS", broker.bootstrap())
        .env("SHELL", "/bin/sh");
    script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn on_a_terminal_tables_fit_and_a_consumer_says_that_it_waits() {
    let name = "a-topic-with-a-name-that-is-wider-than-the-terminal";
    let broker = Broker::start_ephemeral(&["--topic", name]);
    let table = lines_until(on_terminal(&broker, "$KETCD topic list"), "ok");
    assert!(table.contains('…') && table.lines().all(|line| line.chars().count() <= 50), "{table}");
    assert!(broker.run(&["topic", "list"]).ok().contains(name));
    broker.run_with(&["topic", "produce", name], "one\n").ok();
    let read = lines_until(
        on_terminal(&broker, &format!("exec $KETCD topic consume {name} --from start")),
        "waiting",
    );
    assert!(read.starts_with("one\r\nat the end of a-topic"), "{read}");
}
