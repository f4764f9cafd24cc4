//! What `ketcd perf` leaves in its topic.

use harness::{Broker, Process, eventually_blocking, program};
use rustix::process::Signal;
use serde_json::Value;

const MIB: u64 = 1 << 20;
/// Large records fill the topic with little work.
const PRODUCE: &str = "perf produce --record-size 500000 --warmup 0s";

fn run(broker: &Broker, command: &str) -> String {
    broker.run(&command.split(' ').collect::<Vec<_>>()).ok()
}

/// The default topic, as the list of topics shows it.
fn listed(broker: &Broker) -> Value {
    serde_json::from_str::<Value>(&run(broker, "topic list --size --records --retention -o json")).unwrap()[0]
        .take()
}

#[test]
fn run_names_its_topic_bounds_what_it_leaves_and_can_be_consumed() {
    let broker = Broker::start_ephemeral(&[]);
    // 250 MB, as an earlier version would have left them.
    run(&broker, &format!("{PRODUCE} --records 500 -c segment.bytes=16000000"));
    assert!(listed(&broker)["records"].as_u64() >= Some(500));

    let report = eventually_blocking("a run measures a record", || {
        let report = run(&broker, &format!("{PRODUCE} --duration 200ms"));
        (!report.contains(" 0 records")).then_some(report)
    });
    eventually_blocking("the older segments are deleted", || {
        listed(&broker)["size_bytes"].as_u64() < Some(100 * MIB)
    });
    assert!(listed(&broker)["retention_bytes"].as_i64() > Some(0));
    run(&broker, "perf consume --records 300 --warmup 0s");

    let (_, deletion) = report.trim_end().split_once("delete it: ketcd ").unwrap();
    assert!(deletion.starts_with("topic delete ketcd-perf"), "{report}");
    run(&broker, &format!("{} --yes", deletion.split(" -b ").next().unwrap()));
}

#[test]
fn number_of_records_or_a_retention_removes_the_bounds_of_an_earlier_run() {
    let broker = Broker::start_ephemeral(&[]);
    let short_run = "perf produce --duration 10ms --warmup 0s --rate 100";

    run(&broker, short_run);
    assert!(listed(&broker)["retention_bytes"].as_i64() > Some(0));
    run(&broker, "perf produce --records 10 --warmup 0s");
    assert_eq!(listed(&broker)["retention_bytes"], -1);

    run(&broker, short_run);
    run(&broker, &format!("{short_run} -c retention.ms=5000000"));
    run(&broker, short_run);
    assert_eq!(listed(&broker)["retention_bytes"], -1);
    assert_eq!(listed(&broker)["retention_ms"], 5_000_000);
}

#[test]
fn exactly_the_requested_number_of_records_is_written() {
    let broker = Broker::start_ephemeral(&[]);
    let mut expected = 0;
    for (records, options) in [
        (10, "--acks 1"),
        (1_000, "--connections 3 --acks all -z lz4"),
        (7, "--batch-bytes 1 --rate 500"),
        (300, "--acks 0"),
    ] {
        let report = run(&broker, &format!("perf produce --records {records} {options} -o json"));
        assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["records"], records, "{options}");

        expected += records;
        eventually_blocking("the records are stored", || {
            listed(&broker)["records"].as_u64() >= Some(expected)
        });
        assert_eq!(listed(&broker)["records"], expected, "{options}");
    }
}

#[test]
fn existing_topic_of_the_user_gets_no_bounds_and_no_advice_to_delete_it() {
    let broker = Broker::start_ephemeral(&[]);
    run(&broker, "topic create orders");

    let report = run(&broker, "perf produce --topic orders --duration 10ms --warmup 0s --rate 100");
    assert!(report.ends_with("the records stay in topic orders\n"), "{report}");
    assert_eq!(listed(&broker)["retention_bytes"], -1);
}

#[test]
fn interrupted_run_reports_what_it_leaves() {
    let broker = Broker::start_ephemeral(&[]);
    let command =
        format!("perf produce --duration 1d --warmup 0s --rate 100 --timeout 1m -b {}", broker.bootstrap());
    let mut perf = Process::new("perf", program::path(), &command.split(' ').collect::<Vec<_>>());
    perf.spawn();
    perf.wait_for_line(0, "1 s: ");

    perf.signal(Signal::INT);

    assert!(perf.wait().success());
    perf.wait_for_line(0, "stay in topic ketcd-perf; delete it");
}
