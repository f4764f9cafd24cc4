//! Every client reads the mirror of a compacted topic, whose log has empty batches in the gaps of its source.

use harness::{Broker, Weight, eventually_blocking, peers, process, skip};

use super::command::Mirror;
use crate::clients::family::Family::{FranzGo, Kcat};
use crate::clients::fixture::Clients;
use crate::clients::groups::member::Member;
use crate::clients::groups::variant::for_each_variant;

const TOPIC: &str = "users";
/// A record that is larger than a client's default limit for one partition.
const LARGE_BYTES: usize = 1_200_000;
/// The first offsets that compaction leaves in the source.
const KEPT: [u64; 3] = [0, 4, 6];

#[test]
fn each_client_reads_a_compacted_mirror() {
    if let Some(why) = FranzGo.missing().or_else(|| Kcat.missing()) {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let source = Broker::start_ephemeral(&["--set", "log.cleaner.backoff.ms=50"]);
    let target = Broker::start_ephemeral(&[]);
    fill_with_gaps(&source);
    let mirror = Mirror::start(&source.bootstrap(), &target.bootstrap());
    mirror.until_in_sync(&[TOPIC]);

    let clients = Clients::of(&target);
    for_each_variant(
        |_| true,
        |variant| {
            let mut member = Member::join(&clients, variant, &variant.joining(&variant.own("reader"), TOPIC));
            member.until("all records are read", |member, _| member.records.len() >= KEPT.len());
            assert_eq!(member.offsets(&(TOPIC.to_owned(), 0))[..KEPT.len()], KEPT);
            member.leave();
        },
    );

    let address = target.bootstrap();
    let count = KEPT.len().to_string();
    let mut kafka_go = process::command(peers().join("go/agent"));
    let mut kcat = process::command("kcat");
    kafka_go.args(["kafka-go", &address, TOPIC, &count]);
    kcat.args(["-C", "-b", &address, "-t", TOPIC, "-c", &count, "-f", r"%o\n"]);
    for mut reader in [kafka_go, kcat] {
        let read = reader.output().unwrap();
        assert_eq!(numbers(&String::from_utf8_lossy(&read.stdout)), KEPT, "{read:?}");
    }
}

/// Writes a topic with two kinds of gaps. One gap surrounds the empty batch that compaction keeps for a
/// producer, and the other one comes before a large record.
fn fill_with_gaps(source: &Broker) {
    let run = |words: &str| source.run(&words.split(' ').collect::<Vec<_>>()).ok();
    let write = |line: &str, options: &[&str]| {
        source.run_with(&[&["topic", "produce", TOPIC, "-k", ":"], options].concat(), line).ok();
    };
    let eager = "-c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0";
    run(&format!("topic create {TOPIC} -p 1 {eager} -c max.message.bytes={}", 2 * LARGE_BYTES));

    write("stays:0", &[]);
    for options in [&[][..], &["--idempotent"], &[]] {
        write("again:1", options);
    }
    write("between:4", &[]);
    write("again:5", &[]);
    write(&format!("large:{}", "6".repeat(LARGE_BYTES)), &[]);

    let offsets = || numbers(&run(&format!(r"topic consume {TOPIC} --until end -f %o\n")));
    eventually_blocking("the source is compacted", || {
        write("again:7", &[]);
        offsets().starts_with(&KEPT)
    });
    // The mirror's own cleaner would remove the empty batches.
    run(&format!("topic alter {TOPIC} -c cleanup.policy=delete"));
}

fn numbers(lines: &str) -> Vec<u64> {
    lines.lines().map(|line| line.parse().unwrap()).collect()
}
