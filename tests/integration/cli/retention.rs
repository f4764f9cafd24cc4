//! The questions before a change of settings deletes records, and what the controller does in their place.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;

use harness::program::{self, CommandOutput};
use harness::{Broker, block_on, client, eventually_blocking};

const DAY_MS: i64 = 86_400_000;

fn run(broker: &Broker, words: &str) -> CommandOutput {
    broker.run(&words.split(' ').collect::<Vec<_>>())
}

/// Writes six records that are 30 days old, and four new ones.
fn fill(leader: &Broker, topic: &str) {
    let now = client::now_ms();
    let records: Vec<_> = (0..10).map(|at| (if at < 6 { now - 30 * DAY_MS } else { now }, "value")).collect();
    eventually_blocking("the leader takes the records", || {
        block_on(async {
            client::produce(&mut leader.peer().await, topic, 0, client::batch_at(&records)).await.error_code
                == 0
        })
    });
}

fn create_filled(broker: &Broker, topic: &str, options: &str) {
    run(broker, &format!("topic create {topic} -p 1 {options}")).ok();
    fill(broker, topic);
}

fn has_own(broker: &Broker, topic: &str, key: &str) -> bool {
    run(broker, &format!("config describe --topic {topic} -o plain")).ok().contains(key)
}

fn topic(name: &str, config: &str) -> String {
    format!("---\nkind: KafkaTopic\nmetadata: {{name: {name}}}\nspec: {{config: {{{config}}}}}\n")
}

fn defaults(config: &str) -> String {
    format!("---\nkind: ClusterSettings\nspec: {{config: {{{config}}}}}\n")
}

fn apply(broker: &Broker, options: &[&str], text: &str) -> CommandOutput {
    broker.run_with(&[&["apply", "-f", "-"][..], options].concat(), text)
}

/// Runs a command on a terminal, with `script` of util-linux, and types `answer`. Returns the screen.
fn on_terminal(broker: &Broker, words: &str, answer: &str) -> String {
    let command = format!("{} {words} -b {} --timeout 1m", program::path().display(), broker.bootstrap());
    let mut script = harness::process::command("script");
    script.args(["-qec", &command, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());

    let terminal = script.spawn().unwrap();
    // A command that does not ask may have ended already.
    writeln!(terminal.stdin.as_ref().unwrap(), "{answer}").ok();
    String::from_utf8(terminal.wait_with_output().unwrap().stdout).unwrap()
}

/// Starts broker 7 in the cluster of `first`, and gives it the only replica of the topic `far`.
fn second_broker(first: &Broker, data: &Path, settings: &[&str]) -> Broker {
    let mut second = Broker::dev(data, &["--set", "node.id=7"])
        .with_environment("KETCD_ETCD_ENDPOINTS", &first.embedded_etcd());
    second.add_settings(settings);
    second.start();
    let both = [second.bootstrap(), first.bootstrap()];
    block_on(client::create_on(&both, client::assigned_topic("far", &[&[7]])));
    second
}

fn write_files(folder: &Path, text: &str) {
    std::fs::write(folder.join(".new"), text).unwrap();
    std::fs::rename(folder.join(".new"), folder.join("all.yaml")).unwrap();
}

#[test]
fn apply_asks_before_an_omission_puts_records_at_risk() {
    let broker = Broker::start_ephemeral(&["--set", "log.retention.bytes=1000000"]);
    for (name, options, key) in [
        ("ledger", "-c retention.ms=-1", "retention.ms"),
        ("state", "-c cleanup.policy=compact", "cleanup.policy"),
        ("large", "-c retention.bytes=-1", "retention.bytes"),
    ] {
        create_filled(&broker, name, options);
        let text = topic(name, "min.insync.replicas: 1") + &topic(&format!("beside-{name}"), "");
        let warning =
            format!("topic {name} has about 10 records, and because the files omit a setting, {key}");

        let tried = apply(&broker, &["--dry-run"], &text);
        assert!(tried.code == 3 && tried.stderr.contains(&warning), "{tried:?}");
        let unasked = apply(&broker, &[], &text);
        assert!(unasked.code == 2 && unasked.stderr.contains(&warning), "{unasked:?}");
        assert!(unasked.stdout.is_empty() && has_own(&broker, name, key), "{unasked:?}");

        apply(&broker, &["--yes"], &text).ok();
        assert_eq!(apply(&broker, &["--dry-run"], &text).code, 0);
    }
}

#[test]
fn apply_does_not_ask_if_no_record_is_at_risk_or_the_file_names_the_value() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create empty -c retention.ms=-1").ok();
    create_filled(&broker, "short", "-c retention.ms=1d");
    create_filled(&broker, "named", "-c retention.ms=-1");
    create_filled(&broker, "moved", "-c retention.ms=365d");

    apply(&broker, &[], &(topic("empty", "") + &topic("short", "") + &topic("named", "retention.ms: 1h")))
        .ok();
    apply(&broker, &[], &(topic("moved", "") + &defaults("log.retention.ms: 365d"))).ok();
}

#[test]
fn prune_of_a_default_names_the_topics_that_rely_on_it() {
    let broker = Broker::start_ephemeral(&[]);
    apply(&broker, &[], &defaults("log.retention.ms: -1")).ok();
    create_filled(&broker, "relies", "-r 1");
    create_filled(&broker, "own", "-c retention.ms=-1");

    assert_eq!(apply(&broker, &[], &defaults("")).ok(), "");
    let unasked = apply(&broker, &["--prune"], &defaults(""));
    assert!(unasked.code == 2 && unasked.stderr.contains("topic relies has about 10 records"), "{unasked:?}");
    assert!(!unasked.stderr.contains("topic own"), "{unasked:?}");
}

#[test]
fn controller_leaves_a_topic_alone_whose_file_omits_its_retention_and_applies_the_rest() {
    let folder = harness::directory();
    let broker = Broker::start_ephemeral(&["--set", &format!("resources.path={}", folder.path().display())]);
    create_filled(&broker, "ledger", "-c retention.ms=-1");
    let rest = topic("new", "") + &defaults("log.retention.ms: 3d");
    write_files(folder.path(), &(topic("ledger", "min.insync.replicas: 1") + &rest));

    let is_reported = || run(&broker, "cluster health").stdout.contains("topic ledger has about 10 records");
    eventually_blocking("the omission is a problem", is_reported);
    assert!(has_own(&broker, "ledger", "retention.ms\t-1") && !has_own(&broker, "ledger", "min.insync"));
    assert!(has_own(&broker, "new", "retention.ms\t259200000"));

    write_files(folder.path(), &(topic("ledger", "retention.ms: 90d") + &topic("new", "")));
    eventually_blocking("the named value applies", || {
        has_own(&broker, "ledger", "7776000000") && !is_reported()
    });
    broker.wait_for_line(0, "log.retention.ms stays although the files omit it");
}

#[test]
fn controller_counts_the_records_of_another_broker_with_the_defaults_of_that_broker() {
    let (folder, data) = (harness::directory(), harness::directory());
    let path = format!("resources.path={}", folder.path().display());
    let first = Broker::start_ephemeral(&["--set", &path, "--set", "log.retention.hours=-1"]);
    let second = second_broker(&first, data.path(), &[&path, "log.retention.hours=1"]);
    run(&first, "topic alter far -c retention.ms=90d").ok();
    fill(&second, "far");

    write_files(folder.path(), &topic("far", ""));
    eventually_blocking("the omission is a problem", || {
        let health = run(&first, "cluster health").stdout;
        let is_reported = health.contains("has about 10 records") && health.contains("3600000 instead of");
        is_reported.then_some(()).ok_or(health)
    });
    assert!(has_own(&first, "far", "7776000000"));
}

#[test]
fn partition_whose_broker_is_down_counts_as_one_with_records() {
    let data = harness::directory();
    let first = Broker::start_ephemeral(&[]);
    let mut second = second_broker(&first, data.path(), &[]);
    run(&first, "topic create near -p 1 -r 2").ok();
    run(&first, "topic alter far -c retention.ms=-1").ok();
    second.stop();
    fill(&first, "near");

    let unasked = apply(&first, &[], &topic("far", ""));
    assert!(unasked.code == 2 && unasked.stderr.contains("cannot be counted now"), "{unasked:?}");
    let screen = on_terminal(&first, "topic alter far -c retention.ms=1d", "n");
    assert!(screen.contains("topic far: this deletes records that cannot be counted now"), "{screen}");
    for words in ["config set --broker 7 log.retention.ms=1d", "config unset --broker 7 log.retention.ms"] {
        let screen = on_terminal(&first, words, "n");
        assert!(screen.contains("topic near: this deletes about 6 records"), "{words}: {screen}");
    }
}

#[test]
fn commands_ask_on_a_terminal_and_say_how_many_records_they_delete() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "config set log.retention.ms=-1").ok();
    create_filled(&broker, "plain", "-r 1");
    create_filled(&broker, "state", "-c cleanup.policy=compact -c retention.ms=1d");
    let before = run(&broker, "export").ok();

    for (words, line) in [
        ("topic alter plain -c retention.ms=1d -p 2", "topic plain: this deletes about 6 records"),
        ("topic alter plain -c retention.bytes=0", "topic plain: this deletes about 10 records"),
        ("topic alter plain -c cleanup.policy=compact", "topic plain: of about 10 records, compaction"),
        ("topic alter state --delete-config cleanup.policy", "topic state: this deletes about 6 records"),
        ("config set --topic plain retention.ms=1d", "topic plain: this deletes about 6 records"),
        ("config set --broker 0 log.retention.ms=1d", "topic plain: this deletes about 6 records"),
        ("config set log.retention.bytes=0", "topic plain: this deletes about 10 records"),
        ("config unset log.retention.ms", "topic plain: this deletes about 6 records"),
    ] {
        let screen = on_terminal(&broker, words, "n");
        assert!(screen.contains(line) && screen.contains("nothing was done"), "{words}: {screen}");
        assert_eq!(screen.matches(" records").count(), 2, "one topic, and the question: {screen}");
    }
    assert_eq!(run(&broker, "export").ok(), before);

    let screen = on_terminal(&broker, "topic alter plain -c retention.ms=1d", "y");
    assert!(screen.contains("[y/N]") && screen.contains("altered plain"), "{screen}");
}

#[test]
fn commands_do_not_ask_if_nothing_is_deleted_now_or_with_yes_or_in_a_script() {
    let broker = Broker::start_ephemeral(&[]);
    create_filled(&broker, "t", "-c retention.ms=-1");
    for words in [
        "topic alter t -c retention.ms=60d",
        "topic alter t -c retention.bytes=1GiB",
        "config set log.retention.ms=1",
        "config set --topic t retention.ms=20d --yes",
    ] {
        let screen = on_terminal(&broker, words, "n");
        assert!(screen.contains(": set ") && !screen.contains("[y/N]"), "{words}: {screen}");
    }
    run(&broker, "topic alter t -c retention.ms=1").ok();
}

#[test]
fn records_that_are_only_in_the_bucket_are_counted() {
    let broker = Broker::start_ephemeral(&["--tiered"]);
    create_filled(&broker, "t", "-c remote.storage.enable=true -c retention.ms=-1 -c local.retention.ms=1");
    eventually_blocking("the records are evicted", || {
        run(&broker, "topic describe t -o json").json()[0]["partitions"][0]["tiers"]["local_start"] == 10
    });

    for (settings, records) in [
        ("-c retention.ms=1d", 6),
        ("-c retention.bytes=0", 10),
        ("-c remote.storage.enable=false -c remote.log.delete.on.disable=true", 10),
    ] {
        let screen = on_terminal(&broker, &format!("topic alter t {settings}"), "n");
        assert!(screen.contains(&format!("this deletes about {records} records")), "{settings}: {screen}");
    }
    let unasked = apply(&broker, &[], &topic("t", "remote.storage.enable: true"));
    assert!(unasked.code == 2 && unasked.stderr.contains("has about 10 records"), "{unasked:?}");
}
