//! Settings that Kafka got at run time come over, and override ketcd's file. The plan must say so.

use harness::eventually_blocking;

use super::fixture::{Kafka, Mode};
use crate::clients::kafka_tools::assert_contains;

const HOUR: &str = "3600000";
const DAY: &str = "86400000";
const MONTH: &str = "2592000000";

fn until_retention_is(kafka: &Kafka, wanted: &str) {
    eventually_blocking(&format!("the topic keeps its records for {wanted} ms"), || {
        let settings = kafka.run("config describe --topic orders --all -o plain");
        let line =
            settings.lines().find(|line| line.split('\t').any(|field| field == "retention.ms")).unwrap();
        if line.split('\t').any(|field| field == wanted) { Ok(()) } else { Err(line.to_owned()) }
    });
}

/// The arguments of the command that the plan advises in its line with the text `part`.
fn advice<'a>(plan: &'a str, part: &str) -> &'a str {
    let start = |line: &'a str| Some(&line[line.find("config unset")?..]);
    let command = plan.lines().filter(|line| line.contains(part)).find_map(start);
    command.unwrap_or_else(|| panic!("no advice for {part}:\n{plan}"))
}

fn plan_shows_the_overrides(mode: Mode) {
    let Some(mut kafka) = Kafka::start(mode, &format!("log.retention.ms={HOUR}\nbroker.rack=a")) else {
        return;
    };
    kafka.fill("orders", &[&[1]]);
    kafka.run(&format!("config set log.retention.ms={DAY}"));
    until_retention_is(&kafka, DAY);
    kafka.run(&format!("config set --broker 1 log.retention.ms={HOUR}"));
    until_retention_is(&kafka, HOUR);

    let adoption =
        kafka.adoption("new").with_setting(&format!("log.retention.ms={MONTH}")).with_setting("broker.rack=");
    let checked = adoption.check(0);
    kafka.stop();
    let plan = adoption.adopt();
    for text in [&checked, &plan] {
        assert_contains(text, &["broker.rack", "older than", "2.1"]);
    }

    let _ketcd = adoption.broker().started();
    for value in [HOUR, DAY] {
        until_retention_is(&kafka, value);
        assert_eq!(advice(&checked, value), advice(&plan, value));
        kafka.run(advice(&plan, value));
    }
    until_retention_is(&kafka, MONTH);

    if mode == Mode::KRaft {
        // Kafka's controller has set this default by itself.
        kafka.run(advice(&plan, "min.insync.replicas"));
    }
    assert_eq!(kafka.run("config describe -o plain"), "");
}

#[test]
fn plan_shows_the_retention_in_zookeeper_and_how_to_remove_it() {
    plan_shows_the_overrides(Mode::ZooKeeper);
}

#[test]
fn plan_shows_the_retention_in_kraft_and_how_to_remove_it() {
    plan_shows_the_overrides(Mode::KRaft);
}
