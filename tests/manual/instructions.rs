//! Counts the instructions of a creation beside few and beside many topics: `make instructions`. This takes
//! minutes, and it needs an idle machine, because the periodic work of a broker that is slowed down falls
//! into the counts.

use std::ops::Range;

use harness::process::command;
use harness::{Broker, Wait, client, directory, eventually_blocking, skip};
use ketcd::client::messages::CreateTopicsRequest;
use ketcd::protocol::error::ErrorCode;

/// Creations that are counted. The median is taken: periodic work falls into some of them, and a count may
/// end before its work does.
const COUNTED: usize = 15;
/// So few creations end well within the time for which a broker waits for its store.
const TOPICS_PER_REQUEST: usize = 50;

fn tenants(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("tenant_{number}")).collect()
}

/// Creates topics of one partition. While valgrind translates code that runs for the first time, the broker
/// may find its store unreachable.
async fn create_patiently(node: &Broker, names: &[String]) {
    let topics = names.iter().map(|name| client::new_topic(name, 1, 1, &[])).collect();
    let request = CreateTopicsRequest::default().with_timeout_ms(60_000).with_topics(topics);
    let mut peer = node.peer().await;
    let wait = Wait::until("the topics are created").times(3);
    loop {
        let results = peer.call(&request).await.unwrap().topics;
        let exists = |code| matches!(client::code(code), ErrorCode::None | ErrorCode::TopicAlreadyExists);
        let Some(failed) = results.iter().find(|result| !exists(result.error_code)) else { return };
        assert_eq!(client::code(failed.error_code), ErrorCode::RequestTimedOut, "{failed:?}");
        println!("the creation is repeated: {:?}", failed.error_message);
        wait.again(format!("{failed:?}")).await;
    }
}

fn tell_callgrind(node: &Broker, request: &str) {
    let output = command("vgdb").arg(format!("--pid={}", node.pid())).arg(request).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Instructions of all threads of the broker for one creation.
async fn instructions_of_a_creation(beside_topics: usize) -> u64 {
    let folder = directory();
    let data = folder.path().join("data");
    let profile = folder.path().join("profile").display().to_string();
    let mut node = Broker::dev(&data, &[]).started();
    for names in tenants(0..beside_topics).chunks(TOPICS_PER_REQUEST) {
        create_patiently(&node, names).await;
    }
    assert!(node.stop().success(), "{}", node.output());

    let copied_at = || std::fs::metadata(data.join("ketcd-metadata")).and_then(|file| file.modified()).ok();
    let before = copied_at();
    let file = format!("--callgrind-out-file={profile}");
    let callgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes", &file];
    let node = node.under(&callgrind).started();
    eventually_blocking("the start has ended with a copy of the metadata", || copied_at() != before);

    tell_callgrind(&node, "instrumentation on");
    let mut counts: Vec<u64> = Vec::new();
    for dump in 1..=COUNTED {
        create_patiently(&node, &[format!("tenant_counted_{dump}")]).await;
        tell_callgrind(&node, "dump");
        let text = std::fs::read_to_string(format!("{profile}.{dump}")).unwrap();
        counts.push(text.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok()).unwrap());
    }
    println!("beside {beside_topics} topics: {counts:?}");
    counts.sort_unstable();
    counts[COUNTED / 2]
}

#[tokio::test]
async fn creation_costs_as_much_beside_20000_topics_as_beside_2000() {
    if command("valgrind").arg("--version").output().is_err() {
        return skip("valgrind is not there: run tests/setup/valgrind.sh");
    }
    let few = instructions_of_a_creation(2_000).await;
    let many = instructions_of_a_creation(20_000).await;
    // Trees get deeper. In a debug build, a scan takes more than 1,000 instructions a topic.
    assert!(many < few + 18_000 * 600, "{few} and {many} instructions");
}
