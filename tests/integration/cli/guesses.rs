//! A new user guesses the names of commands.

use harness::Broker;
use harness::program::{self, run};

/// The lines of an error that suggest something.
fn tips(line: &str) -> String {
    let ended = run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(ended.code, 2, "{line}: {ended:?}");
    ended.stderr.lines().filter(|line| line.contains("tip:") || line.contains("Usage:")).collect()
}

#[test]
fn produce_consume_and_health_work_alone_and_after_a_leading_option() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    let address = broker.bootstrap();

    broker.run_with(&["produce", "t"], "hi\n").ok();
    assert_eq!(run(&["-b", &address, "--timeout=1m", "consume", "t", "--from", "start", "-e"]).ok(), "hi\n");
    assert!(broker.run(&["health"]).ok().contains("healthy"));
    assert!(run(&["--brokers", &address, "topic", "--timeout", "1m", "list"]).ok().contains("NAME"));
}

#[test]
fn name_from_another_tool_gets_the_command_that_does_its_work() {
    for (guess, right) in [
        ("server --help", "'ketcd broker'"),
        ("lag", "'ketcd group lag'"),
        ("group reset --help", "'ketcd group seek'"),
        ("topic add-partitions t", "'ketcd topic alter'"),
        ("topic purge t", "'ketcd topic trim'"),
        ("cluster info", "'ketcd cluster brokers'"),
        ("topic creat t", "'create'"),
        ("topic xyz", "'ketcd topic --help'"),
        ("--verbose topic list", "after the command"),
    ] {
        assert!(tips(guess).contains(right), "{guess}: {}", tips(guess));
    }
}

#[test]
fn similar_spelling_never_suggests_what_deletes() {
    for (guess, deleting) in [
        ("group reset g", "delete"),
        ("group select g", "delete"),
        ("topic delte t", "delete"),
        ("topic trip t", "trim"),
        ("user default", "delete"),
        ("config reset", "unset"),
        ("cluster register", "unregister"),
        ("perf produce --delay 1", "--delete"),
        ("delete", "topic delete"),
    ] {
        assert!(!tips(guess).contains(deleting), "{guess}: {}", tips(guess));
    }
}

#[test]
fn trim_of_a_compacted_topic_names_the_cause_and_a_command_that_allows_it() {
    let broker = Broker::start_ephemeral(&["--topic", "state:1:1:compact"]);
    broker.run_with(&["topic", "produce", "state", "--key", "k"], "v\n").ok();
    let trim = || broker.run(&["topic", "trim", "state", "--before", "1", "--yes"]);

    let refused = trim();
    assert!(refused.code == 1 && refused.stderr.contains("the topic is compacted"), "{refused:?}");

    let advice = refused.stderr.lines().find_map(|line| line.split_once("allow it: ketcd ")).unwrap().1;
    broker.run(&advice.split(' ').collect::<Vec<_>>()).ok();
    harness::eventually_blocking("the trim is allowed", || trim().code == 0);
}

#[test]
fn compacted_topic_is_emptied_without_a_change_of_its_settings() {
    let mut broker = Broker::start_dev(&["--topic", "state:1:1:compact"]);
    broker.run_with(&["topic", "produce", "state", "--key", "k"], "old\n").ok();
    let settings = broker.run(&["config", "describe", "--topic", "state"]).ok();

    broker.run(&["topic", "trim", "state", "--before", "end", "--yes"]).ok();
    broker.run_with(&["topic", "produce", "state", "--key", "l"], "new\n").ok();
    broker.stop();
    broker.start();

    assert_eq!(broker.run(&["topic", "consume", "state", "--from", "start", "-e"]).ok(), "new\n");
    assert_eq!(broker.run(&["config", "describe", "--topic", "state"]).ok(), settings);
    assert!(broker.run(&["history", "--topic", "state"]).ok().contains("emptied topic state: 1 partition"));
}

#[test]
fn removal_of_a_misspelled_setting_is_refused() {
    let broker = Broker::start_ephemeral(&["--topic", "t:1"]);
    for command in ["topic alter t --delete-config retension.ms", "config unset log.retension.ms"] {
        let refused = broker.run(&command.split(' ').collect::<Vec<_>>());
        assert!(refused.code == 1 && refused.stderr.contains("retention.ms"), "{refused:?}");
    }
    broker.run(&["config", "unset", "log.retention.ms"]).ok();
}

#[test]
fn record_without_a_key_in_a_compacted_topic_names_the_option_for_a_key() {
    let broker = Broker::start_ephemeral(&["--topic", "state:1:1:compact"]);
    let refused = program::run_with(
        &["topic", "produce", "state", "-b", &broker.bootstrap(), "--timeout", "1m"],
        "v\n",
    );

    assert!(refused.code == 1 && refused.stderr.contains("--key KEY"), "{refused:?}");
}
