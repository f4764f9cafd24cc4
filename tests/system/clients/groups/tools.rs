//! Apache Kafka's own tools with ketcd's groups and its `__consumer_offsets`.

use std::path::Path;

use harness::disk::files_below;
use harness::{Broker, skip};
use serde_json::json;

use super::member::{Member, all_consumed, all_of, committed, produce, settled};
use super::variant::Variant;
use crate::clients::family::Family;
use crate::clients::fixture::{Clients, shared};
use crate::clients::kafka_tools::{Tools, assert_contains};

const GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
const CONSOLE: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
const CLASSIC: Variant = Variant { family: Family::Java, modern: false, strategy: Some("range") };
const CONSUMER_PROTOCOL: Variant = Variant { family: Family::Java, modern: true, strategy: None };

/// A member of a new group, which has committed ten records of each of two partitions.
fn group_of<'a>(clients: &'a Clients, variant: Variant, topic: &str) -> Member<'a> {
    let mut joining = variant.joining(topic, topic);
    joining["commit"] = json!("none");
    clients.create_topic(clients.creator(), topic, 2, &json!({}));
    produce(clients, variant, topic, 2, 10);
    let mut member = Member::join(clients, variant, &joining);
    settled(&mut [&mut member], &all_of(topic, 2));
    all_consumed(&mut [&mut member], &[], &all_of(topic, 2), 10);
    member.commit();
    member
}

#[test]
fn kafka_consumer_groups_describes_resets_and_deletes() {
    if let Some(why) = Family::Java.missing() {
        return skip(&why);
    }
    let clients = &shared();
    for variant in [CLASSIC, CONSUMER_PROTOCOL] {
        let Some(tools) = Tools::here() else { return };
        let topic = variant.own("tool");
        let mut member = group_of(clients, variant, &topic);
        produce(clients, variant, &topic, 2, 5);
        let run = |more: &[&str]| tools.run(GROUPS, &[&["--bootstrap-server", "@"], more].concat());
        let group = ["--group", &topic];
        let about = |more: &[&str]| run(&[&group, more].concat());

        let described = about(&["--describe"]);
        // GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG CONSUMER-ID ...
        let words: Vec<Vec<&str>> =
            described.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).collect();
        for partition in ["0", "1"] {
            let wanted = [&*topic, &*topic, partition, "10", "15", "5"];
            assert!(words.iter().any(|line| line.starts_with(&wanted)), "{wanted:?} is not in:\n{described}");
        }
        assert_contains(&about(&["--describe", "--state"]), &["Stable", &topic]);
        assert_contains(&about(&["--describe", "--members", "--verbose"]), &[&format!("{topic}:0,1")]);
        let kind = if variant.modern { "Consumer" } else { "Classic" };
        let listed = tools.run(GROUPS, &["--bootstrap-server", "@", "--list", "--state", "Stable"]);
        assert!(listed.lines().any(|line| line.starts_with(&topic) && line.contains("Stable")), "{listed}");
        let listed = tools.run(GROUPS, &["--bootstrap-server", "@", "--list", "--type", kind]);
        assert!(listed.lines().any(|line| line.starts_with(&topic) && line.contains(kind)), "{listed}");
        let listed = tools.run("GroupsCommand", &["--bootstrap-server", "@", "--list"]);
        let line = listed.lines().find(|line| line.starts_with(&topic)).unwrap_or_default();
        assert_contains(line, &[kind, "consumer"]);

        let about =
            |more: &[&str]| tools.run(GROUPS, &[&["--bootstrap-server", "@"], &group[..], more].concat());
        let reset = ["--reset-offsets", "--topic", &topic, "--to-offset", "3"];
        // The tool refuses to reset offsets of an active group: it prints a message, changes nothing and
        // exits with 0.
        assert_contains(&about(&[&reset[..], &["--execute"]].concat()), &["inactive"]);
        assert!(committed(clients, variant, &topic, &topic).into_values().eq([10; 2]));
        member.leave();
        about(&[&reset[..], &["--dry-run"]].concat());
        assert!(committed(clients, variant, &topic, &topic).into_values().eq([10; 2]), "a dry run");
        about(&[&reset[..], &["--execute"]].concat());
        assert!(committed(clients, variant, &topic, &topic).into_values().eq([3; 2]));
        about(&["--delete-offsets", "--topic", &format!("{topic}:1")]);
        assert_eq!(committed(clients, variant, &topic, &topic), [(0, 3)].into());
        assert_contains(&about(&["--delete"]), &["successful"]);
        let listed = tools.run(GROUPS, &["--bootstrap-server", "@", "--list"]);
        assert!(!listed.contains(&topic), "{listed}");
    }
}

#[test]
fn kafkas_tools_read_the_offsets_topic() {
    if let Some(why) = Family::Java.missing() {
        return skip(&why);
    }
    // With one partition and no other groups, the end offset says how many records there are to read.
    let broker = Broker::start_dev(&["--set", "offsets.topic.num.partitions=1"]);
    let clients = &Clients::of(&broker);
    let topics = [CLASSIC, CONSUMER_PROTOCOL].map(|variant| {
        let topic = variant.own("decoded");
        group_of(clients, variant, &topic).leave();
        topic
    });
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let topic = ["--bootstrap-server", "@", "--topic", "__consumer_offsets"];
    let ends = tools.run("GetOffsetShell", &topic);
    let count = ends.trim().rsplit(':').next().expect("an offset");
    let read = |formatter: &str| {
        let formatter = format!("org.apache.kafka.tools.consumer.{formatter}");
        let how =
            ["--partition", "0", "--offset", "earliest", "--max-messages", count, "--formatter", &formatter];
        tools.run(CONSOLE, &[&topic[..], &how].concat())
    };
    let offsets = read("OffsetsMessageFormatter");
    let members = read("GroupMetadataMessageFormatter");
    for topic in &topics {
        let commit = format!("\"group\":\"{topic}\",\"topic\":\"{topic}\",\"partition\":1}}");
        assert!(
            offsets.lines().any(|line| line.contains(&commit) && line.contains("\"offset\":10")),
            "{commit}:\n{offsets}"
        );
        // The formatter prints the records of classic groups, including their members.
        let named = members.lines().filter(|line| line.contains(&format!("\"group\":\"{topic}\"")));
        let with_member =
            named.filter(|line| line.contains("\"memberId\"") && line.contains("\"range\"")).count();
        assert_eq!(with_member > 0, topic.contains("classic"), "{topic}:\n{members}");
    }

    let copies = harness::directory();
    let names: Vec<String> =
        files_below(broker.data(), ".log").iter().filter_map(|file| whole(file, copies.path())).collect();
    let dump = tools.run("DumpLogSegments", &["--offsets-decoder", "--files", &names.join(",")]);
    for topic in &topics {
        let group = format!("\"group\":\"{topic}\"");
        assert_contains(&dump, &[&format!("{group},\"topic\":\"{topic}\",\"partition\":0}}")]);
    }
    let modern = format!("\"groupId\":\"{}\"", topics[1]);
    assert!(dump.contains(&modern), "the records of the new protocol: {modern} in\n{dump}");
    assert!(!dump.contains("could not") && !dump.contains("unknown key"), "{dump}");
}

/// A copy of a segment of the offsets topic without the zeros at the end of the active segment, which the
/// tool would parse as records.
fn whole(segment: &Path, copies: &Path) -> Option<String> {
    let directory = segment.parent()?.file_name()?;
    if !directory.to_string_lossy().starts_with("__consumer_offsets-") {
        return None;
    }
    let log = std::fs::read(segment).expect("a segment");
    let mut end = 0;
    while let Some(length) = log.get(end + 8..end + 12) {
        match u32::from_be_bytes(length.try_into().expect("four bytes")) {
            0 => break,
            length => end += 12 + length as usize,
        }
    }
    if end == 0 {
        return None;
    }
    let copy = copies.join(directory);
    std::fs::create_dir_all(&copy).expect("a directory");
    let copy = copy.join(segment.file_name()?);
    std::fs::write(&copy, &log[..end]).expect("a copy");
    Some(copy.to_string_lossy().into_owned())
}
