//! Every command line tool of Apache Kafka runs once. `docs/compatibility.md` shows the same table.

use std::collections::BTreeSet;

use harness::disk::files_below;
use harness::{Broker, Java, Process, Weight};

use crate::clients::kafka_tools::Tools;
use crate::clients::kafka_tools_table::{DOCUMENT, TABLE, Tool, table};
use crate::clients::share::SHARE_GROUPS;

/// Starts a tool in its own JVM, because it ends its process or never ends.
fn spawn(tool: &Tool, arguments: &[String]) -> Process {
    let words: Vec<&str> = [tool.class].into_iter().chain(arguments.iter().map(String::as_str)).collect();
    Java::Kafka.spawn(tool.class, &words)
}

#[test]
fn every_tool_of_kafka_does_what_the_documented_table_says() {
    if std::env::var_os("KETCD_TEST_BROKER").is_some() || std::env::var_os("KETCD_TEST_BOOTSTRAP").is_some() {
        // Another broker may serve other APIs.
        return;
    }
    let _permit = Weight::Heavy.take();
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = Broker::start_dev(&["--set", authorizer, "--set", "super.users=User:ANONYMOUS"]);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };
    let known: BTreeSet<String> = TABLE.iter().map(|tool| tool.class.to_owned()).collect();
    assert_eq!(known, Tools::all(), "the table lists every class of Kafka's jars that is a tool");

    tools.run(
        "TopicCommand",
        &["--bootstrap-server", "@", "--create", "--topic", "tools", "--partitions", "1"],
    );
    tools.run("TopicCommand", &["--bootstrap-server", "@", "--create", "--topic", "empty"]);
    let load = ["--num-records", "100", "--record-size", "10", "--throughput", "-1"];
    tools.run("ProducerPerformance", &[&["--bootstrap-server", "@", "--topic", "tools"][..], &load].concat());
    for group in ["console-share", "measured"] {
        let reset = ["--reset-offsets", "--group", group, "--topic", "tools", "--to-earliest", "--execute"];
        tools.run(SHARE_GROUPS, &[&["--bootstrap-server", "@"][..], &reset].concat());
    }
    let scratch = harness::directory();
    let offsets = scratch.path().join("offsets.json");
    std::fs::write(&offsets, r#"{"partitions":[{"topic":"tools","partition":0,"offset":1}],"version":1}"#)
        .unwrap();
    // Its first segment is closed: the active one ends in zeros, which a tool reads as records.
    let large = ["--bootstrap-server", "@", "--topic", "large"];
    tools.run("TopicCommand", &[&large[..], &["--create", "--config", "segment.bytes=1048576"]].concat());
    let load = ["--num-records", "3000", "--record-size", "1000", "--throughput", "-1"];
    tools.run("ProducerPerformance", &[&large[..], &load].concat());
    let mut segments = files_below(broker.data(), "00000000000000000000.log");
    segments.retain(|file| file.parent().is_some_and(|directory| directory.ends_with("large-0")));
    let segment = segments.pop().unwrap();
    let fill_in = |argument: &str| {
        argument
            .replace('@', &broker.bootstrap())
            .replace("OFFSETS", &offsets.display().to_string())
            .replace("SEGMENT", &segment.display().to_string())
            .replace("EMPTY", &scratch.path().display().to_string())
    };
    let arguments = |tool: &Tool| tool.arguments.split_whitespace().map(fill_in).collect::<Vec<_>>();
    let own: Vec<_> = TABLE
        .iter()
        .filter(|tool| tool.needs_own_jvm)
        .map(|tool| (spawn(tool, &arguments(tool)), tool.prints))
        .collect();
    for tool in TABLE.iter().filter(|tool| !tool.needs_own_jvm) {
        let arguments = arguments(tool);
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let (_, printed) = tools.try_run(tool.class, &arguments, "one line\n");
        assert!(printed.contains(tool.prints), "{} {arguments:?} printed:\n{printed}", tool.class);
    }
    for (process, prints) in own {
        process.wait_for_line(0, prints);
    }
}

#[test]
fn document_shows_the_table_of_tools() {
    let text = std::fs::read_to_string(DOCUMENT).unwrap();
    let start = text.find("| tool |").unwrap();
    let end = start + text[start..].find("\n\n").unwrap() + 1;
    if std::env::var_os("KETCD_BLESS").is_some() {
        std::fs::write(DOCUMENT, [&text[..start], &table(), &text[end..]].concat()).unwrap();
        return;
    }
    assert!(
        text[start..end] == table(),
        "the table in {DOCUMENT} has changed; update it: KETCD_BLESS=1 cargo test --test system \
         document_shows"
    );
}
