//! `ketcd config --loggers` and `kafka-configs`: the log levels of running brokers, and the lines that
//! result.

use harness::program::{self, CommandOutput};
use harness::{Broker, directory};

const LEVELS_CHANGED: &str = "the log levels were changed";
const CLUSTER_CHANGED: &str = "the cluster was changed";

fn run(broker: &Broker, command: &str) -> CommandOutput {
    broker.run(&command.split(' ').collect::<Vec<_>>())
}

/// Returns the lines that the broker writes while a topic is created and written to.
fn lines_of_a_new_topic(broker: &Broker, topic: &str) -> String {
    // Every change of levels is logged, so one without effect shows how far the log has been read.
    let mark = || {
        let from = broker.line_count();
        run(broker, "config unset --loggers ketcd.web").ok();
        broker.wait_for_line(from, "unset ketcd.web");
    };

    mark();
    let from = broker.line_count();
    broker.run(&["topic", "create", topic]).ok();
    broker.run_with(&["topic", "produce", topic], "one\n").ok();
    mark();
    broker.output().lines().skip(from).collect::<Vec<_>>().join("\n")
}

#[test]
fn changed_level_applies_to_the_lines_of_each_format() {
    for format in ["pretty", "logfmt", "json"] {
        let broker =
            Broker::start_ephemeral(&["--log-level", "info", "--set", &format!("log.format={format}")]);
        let has_debug_lines = |topic| lines_of_a_new_topic(&broker, topic).to_lowercase().contains("debug");
        assert!(!has_debug_lines("before"), "{format}");

        let set = run(&broker, "config set --loggers ketcd=debug").ok();
        assert_eq!(set, "broker 0: set ketcd=DEBUG until its next start\n");
        assert!(has_debug_lines("meanwhile"), "{format}");

        assert_eq!(run(&broker, "config unset --loggers ketcd").ok(), "broker 0: unset ketcd\n");
        assert!(!has_debug_lines("after"), "{format}");
    }
}

#[test]
fn quiet_log_keeps_its_audit_lines_until_their_logger_is_named_and_records_that() {
    let broker = Broker::start_ephemeral(&["--log-level", "info"]);

    run(&broker, "config set --loggers root=fatal").ok();
    assert!(lines_of_a_new_topic(&broker, "audited").contains(CLUSTER_CHANGED));

    run(&broker, "config set --loggers ketcd.metadata.handle=fatal").ok();
    let line = broker.wait_for_line(0, "ketcd.metadata.handle=FATAL");
    assert!(line.contains(LEVELS_CHANGED) && line.contains("ketcd-cli@127.0.0.1"), "{line}");
    assert!(!lines_of_a_new_topic(&broker, "unaudited").contains(CLUSTER_CHANGED));
}

#[test]
fn restart_returns_to_the_levels_of_the_settings() {
    let data = directory();
    let mut broker = Broker::dev(data.path(), &["--set", "log.level=info,ketcd::tier=error"]).started();
    let describe = |broker: &Broker| run(broker, "config describe --loggers -o plain").ok();
    let at_start = "0\troot\tINFO\n0\tketcd.tier\tERROR\n";
    assert_eq!(describe(&broker), at_start);
    assert!(run(&broker, "config describe --loggers --all -o plain").ok().contains("0\tketcd.web\tINFO\n"));

    run(&broker, "config set --loggers ketcd::tier=info ketcd.web=debug").ok();
    assert_eq!(describe(&broker), "0\troot\tINFO\n0\tketcd.web\tDEBUG\n");

    broker.stop();
    broker.start();
    assert_eq!(describe(&broker), at_start);
}

#[test]
fn errors_say_what_would_work() {
    let broker = Broker::start_ephemeral(&[]);
    for (command, hint) in [
        ("config set log.level=debug", "ketcd config set --loggers root=LEVEL"),
        ("config set --loggers ketcd::broker::election::drain=debug", "above it is ketcd.broker.election"),
        ("config set --loggers root=loud", "ERROR, WARN, INFO"),
        ("config unset --loggers root", "set it to another one"),
        ("config set --loggers --broker 7 root=info", "list the brokers"),
        ("config describe --loggers --topic t", "cannot be used with"),
        ("config describe --broker 0 --group g", "cannot be used with"),
    ] {
        let ended = run(&broker, command);
        assert!(ended.code != 0 && ended.stderr.contains(hint), "{command}: {ended:?}");
    }
}

#[test]
fn stand_in_for_kafka_configs_changes_and_lists_loggers() {
    let broker = Broker::start_ephemeral(&[]);
    let tool = |options: &str| {
        let line = format!("kafka-tool kafka-configs {options} --bootstrap-server {}", broker.bootstrap());
        program::run(&line.split(' ').collect::<Vec<_>>()).ok()
    };

    let altered = tool("--alter --entity-type broker-loggers --entity-name 0 --add-config ketcd.log=TRACE");
    assert_eq!(altered, "Completed updating config for broker-logger 0.\n");
    let described = tool("--describe --broker-logger 0");
    assert!(described.contains("\n  ketcd.log=TRACE sensitive=false synonyms={}\n"), "{described}");
}
