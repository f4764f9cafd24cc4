//! Broker 2 is dead for good, and each form of `ketcd adopt` goes on with `--without-broker 2`.

use harness::{Process, eventually_blocking, program};

use super::ends_with;
use super::fixture::{Adoption, Kafka, Mode};
use crate::clients::kafka_tools::assert_contains;

const WITHOUT: &str = "--without-broker 2";
/// The partitions that have a replica on broker 1.
const SURVIVORS: [(&str, usize); 3] = [("replicated", 0), ("replicated", 1), ("single", 0)];

fn start_two_brokers(mode: Mode) -> Option<Kafka> {
    let mut kafka = Kafka::start(mode, "")?;
    kafka.add_broker(&[kafka.path("old-2")], "");
    Some(kafka)
}

/// Starts a cluster that has lost broker 2 with its disk, and was asked to delete `scratch` after that.
fn start_without_broker_2(mode: Mode) -> Option<Kafka> {
    let mut kafka = start_two_brokers(mode)?;
    kafka.fill("replicated", &[&[1, 2], &[2, 1]]);
    kafka.fill("single", &[&[1], &[2]]);
    kafka.fill("scratch", &[&[1, 2]]);
    // This creates `__consumer_offsets`, some of whose partitions are lost too.
    kafka.run("topic consume replicated --group readers --from start -n 200");

    kafka.brokers[1].process.stop();
    std::fs::remove_dir_all(kafka.path("old-2")).unwrap();
    kafka.append("replicated", 1, "second");

    if mode == Mode::ZooKeeper {
        // The controller waits forever for broker 2, so a request through a broker would not return.
        kafka.zookeeper().set("/admin/delete_topics/scratch", Some(b""));
        kafka.brokers[0].process.wait_for_line(0, "Starting topic deletion for topics scratch");
    } else {
        kafka.run("topic delete scratch --yes");
    }
    Some(kafka)
}

/// One form of the command, which goes on without broker 2 and returns the plan.
type Form = fn(&Adoption) -> String;

fn directly(adoption: &Adoption) -> String {
    adoption.clone().with_options(WITHOUT).adopt()
}

fn with_part_files(adoption: &Adoption) -> String {
    ends_with(0, &format!("{} --part {WITHOUT} --yes", adoption.command()));
    let metadata = format!("{}-metadata", adoption.new);
    let plan = ends_with(0, &format!("adopt {}/ketcd-part --data {metadata} {WITHOUT} --yes", adoption.new));
    ends_with(0, &adoption.copy_command(&metadata));
    plan
}

fn with_the_option_for_join(adoption: &Adoption) -> String {
    while_a_part_waits(adoption, |join| {
        assert_contains(&ends_with(1, join), &[WITHOUT]);
        ends_with(0, &format!("{join} {WITHOUT}"))
    })
}

fn with_the_option_for_wait(adoption: &Adoption) -> String {
    while_a_part_waits(&adoption.clone().with_options(WITHOUT), |join| ends_with(0, join))
}

/// Runs `--wait`, and gives `confirm` the command `--join --yes`. Returns what `confirm` returns.
fn while_a_part_waits(adoption: &Adoption, confirm: impl FnOnce(&str) -> String) -> String {
    let wait = format!("{} --wait", adoption.command());
    let mut waiting = Process::new("the part", program::path(), &wait.split(' ').collect::<Vec<_>>());
    waiting.spawn();
    waiting.wait_for_line(0, "waiting for the confirmation");

    let plan = confirm(&format!("adopt --join --yes {}", adoption.settings_options()));
    assert!(waiting.wait().success(), "{}", waiting.output());
    plan
}

#[track_caller]
fn assert_names_the_losses(plan: &str, mode: Mode) {
    assert_contains(plan, &["broker 2", "replicated-0", "replicated-1"]);
    let has_line = |what, why| plan.lines().any(|line| line.contains(what) && line.contains(why));
    assert!(has_line("single-1", "lost"), "{plan}");
    assert!(!plan.contains("single-0"), "{plan}");

    // KRaft finishes a deletion without the dead broker.
    assert_eq!(has_line("scratch", "delet"), mode == Mode::ZooKeeper, "{plan}");
}

fn goes_on_without_a_dead_broker(mode: Mode) {
    let Some(mut kafka) = start_without_broker_2(mode) else { return };
    let read_all = |kafka: &Kafka| SURVIVORS.map(|(topic, partition)| kafka.read(topic, partition));
    let records = read_all(&kafka);
    assert_eq!(records.concat().len(), 400);

    let checked = kafka.adoption("checked");
    assert_contains(&checked.clone().with_options("--wait").check(1), &["--without-broker"]);
    checked.clone().with_options(WITHOUT).with_options("--wait").check(0);
    assert_names_the_losses(&checked.with_options(WITHOUT).check(0), mode);
    kafka.stop();

    let forms: [(&str, Form); 4] = [
        ("direct", directly),
        ("parts", with_part_files),
        ("join", with_the_option_for_join),
        ("wait", with_the_option_for_wait),
    ];
    for (name, adopt) in forms {
        let adoption = kafka.adoption(name);
        assert_names_the_losses(&adopt(&adoption), mode);

        let mut ketcd = adoption.broker().started();
        assert_eq!(read_all(&kafka), records, "{name}");
        assert!(!kafka.run("topic list -o plain").contains("scratch"), "{name}");
        kafka.append("single", 1, "second");
        assert_eq!(kafka.read("single", 1).len(), 100, "{name}");
        kafka.run(&format!("topic consume single --group after-{name} --from start -n 200"));
        eventually_blocking("the cluster is healthy", || {
            let (code, text) = program::ketcd(&["cluster", "health", "-b", kafka.address()]);
            if code == 0 { Ok(()) } else { Err(text) }
        });
        assert!(ketcd.stop().success());
    }
}

#[test]
fn every_form_goes_on_without_a_dead_broker_of_zookeeper() {
    goes_on_without_a_dead_broker(Mode::ZooKeeper);
}

#[test]
fn every_form_goes_on_without_a_dead_broker_of_kraft() {
    goes_on_without_a_dead_broker(Mode::KRaft);
}

#[test]
fn group_reads_all_new_records_of_a_partition_that_begins_empty() {
    let Some(mut kafka) = Kafka::start(Mode::KRaft, "") else { return };
    // The first group creates `__consumer_offsets` while only broker 1 exists.
    kafka.fill("first", &[&[1]]);
    kafka.run("topic consume first --group early --from start -n 100");
    kafka.add_broker(&[kafka.path("old-2")], "");
    kafka.fill("single", &[&[2]]);
    kafka.run("topic consume single --group readers --from start -n 80");
    kafka.stop();

    let adoption = kafka.adoption("new").with_options(WITHOUT);
    adoption.adopt();
    let mut ketcd = adoption.broker().started();
    kafka.append("single", 0, "second");
    assert!(kafka.read("single", 0)[0].starts_with("80:"));
    assert_eq!(kafka.run("topic consume single --group readers -e").lines().count(), 100);

    eventually_blocking("health reports the loss", || {
        program::ketcd(&["cluster", "health", "-b", kafka.address()]).1.contains("single-0")
    });
    kafka.run("cluster accept-loss single --yes");
    ketcd.stop();
    ketcd.start();
    assert_eq!(kafka.read("single", 0).len(), 100);
    kafka.run("cluster health");
}

#[test]
fn plan_warns_of_a_partition_whose_only_in_sync_replica_was_on_the_dead_broker() {
    let Some(mut kafka) = start_two_brokers(Mode::ZooKeeper) else { return };
    kafka.fill("behind", &[&[1, 2]]);
    let records = kafka.read("behind", 0);

    kafka.brokers[0].process.stop();
    program::run_with(&["topic", "produce", "behind", "-b", &kafka.brokers[1].address], "only on 2").ok();
    kafka.stop();
    kafka.brokers[0].start();

    // One line lists the dropped replicas, and another one must say that records are missing.
    let adoption = kafka.adoption("new").with_options(WITHOUT);
    let checked = adoption.check(0);
    kafka.stop();
    let plan = adoption.adopt();
    for text in [plan, checked] {
        assert!(text.lines().any(|line| line.contains("behind-0") && line.contains("sync")), "{text}");
    }

    let _ketcd = adoption.broker().started();
    assert_eq!(kafka.read("behind", 0), records);
    kafka.append("behind", 0, "second");
}
