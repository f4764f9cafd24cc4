//! The table for three replicas: file × fault × kind of topic × state of the broker. Each cell is a partition
//! that broker 1 leads.
//!
//! `make torture` runs all cells, and `make test-all` every seventh.

use std::fs;

use bytes::Bytes;
use harness::client::{self, code, produce_request, text};
use harness::program::ketcd;
use harness::{FileFault, Wait, eventually};
use ketcd::client::BrokerConn;
use ketcd::client::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, TransactionalId,
};
use ketcd::protocol::error::ErrorCode;
use ketcd::protocol::records::BatchBuilder;
use ketcd::protocol::records::batch::ATTRIBUTE_TRANSACTIONAL;

use super::{Brokers, RECORDS, SMALL_SEGMENTS, consume, keyed, value_of};

const TOPICS: [&str; 3] = ["plain", "compacted", "transactional"];
/// The key and the value of the records that compaction may remove.
const REPLACED: &str = "replaced";
const LAST: usize = usize::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Stopped,
    Killed,
    Running,
}

#[derive(Debug, Clone, Copy)]
struct Cell {
    ending: &'static str,
    /// Among the files with that ending.
    place: usize,
    fault: FileFault,
}

fn cells(state: State) -> Vec<Cell> {
    let mut cells = Vec::new();
    for place in [0, 1, LAST] {
        cells.extend(FileFault::of_segment().into_iter().map(|fault| Cell { ending: ".log", place, fault }));
    }
    for fault in FileFault::OF_ANY_FILE {
        for ending in [".index", ".timeindex", ".txnindex", ".snapshot"] {
            cells.extend([0, LAST].map(|place| Cell { ending, place, fault }));
        }
        let single = ["ketcd-segments", "leader-epoch-checkpoint", "partition.metadata"];
        cells.extend(single.map(|ending| Cell { ending, place: 0, fault }));
    }

    // A mapped file that becomes shorter can end the process (rule S2), which is then a cell of a killed
    // broker.
    let ends_process = |cell: &Cell| {
        matches!(cell.fault, FileFault::Emptied | FileFault::Cut)
            && [".log", ".index", ".timeindex"].contains(&cell.ending)
    };
    cells.retain(|cell| state != State::Running || !ends_process(cell));
    cells.into_iter().step_by(if std::env::var_os("KETCD_TORTURE").is_some() { 1 } else { 7 }).collect()
}

fn transactional_id() -> TransactionalId {
    TransactionalId(text("table"))
}

async fn append_to_all(leader: &mut BrokerConn, topic: &str, partitions: i32, batch: Bytes) {
    let mut request = produce_request(topic, 0, -1, Some(batch));
    request.transactional_id = (topic == "transactional").then(transactional_id);
    let first = request.topic_data[0].partition_data[0].clone();
    request.topic_data[0].partition_data =
        (0..partitions).map(|index| first.clone().with_index(index)).collect();

    eventually("all partitions take the batch", async || {
        let mut failed = leader.call_at(&request, 12).await.unwrap().responses.remove(0).partition_responses;
        failed.retain(|it| it.error_code != 0);
        request.topic_data[0].partition_data.retain(|data| failed.iter().any(|it| it.index == data.index));
        failed.first().map_or(Ok(()), |first| Err(format!("{first:?}")))
    })
    .await;
}

/// Aborts every other transaction.
async fn write_transactions(brokers: &Brokers, leader: &mut BrokerConn, partitions: i32) {
    let find =
        FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(vec![transactional_id().0]);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(transactional_id()))
        .with_transaction_timeout_ms(600_000);
    let (mut coordinator, mut producer) = eventually("a producer id", async || {
        let found =
            leader.call_at(&find, 4).await.unwrap().coordinators.pop().filter(|it| it.error_code == 0)?;
        let mut coordinator = client::connect(&brokers.bootstrap(found.node_id.0)).await;
        let producer = coordinator.call_at(&init, 4).await.unwrap();
        (producer.error_code == 0).then_some((coordinator, producer))
    })
    .await;

    for number in 0..RECORDS / 2 {
        let builder = BatchBuilder::new().producer(producer.producer_id.0, producer.producer_epoch, 0);
        let batch = keyed(builder.attributes(ATTRIBUTE_TRANSACTIONAL), "key", Some(&value_of(number)));
        append_to_all(leader, "transactional", partitions, batch).await;

        let end = EndTxnRequest::default()
            .with_transactional_id(transactional_id())
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch)
            .with_committed(number % 2 == 1);
        let ended = coordinator.call_at(&end, 5).await.unwrap();
        assert_eq!(code(ended.error_code), ErrorCode::None);
        producer.producer_epoch = ended.producer_epoch;
    }
}

async fn fill(brokers: &Brokers, partitions: i32) {
    for topic in TOPICS {
        brokers.create_topic(1, topic, &vec![&[1, 2, 3][..]; partitions as usize], &SMALL_SEGMENTS).await;
        brokers.until_in_sync(topic).await;
    }

    let mut leader = client::connect(&brokers.bootstrap(1)).await;
    for number in 0..RECORDS {
        let value = if number % 4 == 1 { REPLACED.to_owned() } else { value_of(number) };
        for topic in ["plain", "compacted"] {
            append_to_all(&mut leader, topic, partitions, keyed(BatchBuilder::new(), &value, Some(&value)))
                .await;
        }
    }
    write_transactions(brokers, &mut leader, partitions).await;

    brokers.until_command("topic alter compacted -c cleanup.policy=compact", 0, "").await;
    eventually("broker 1 has compacted all partitions", async || {
        let checkpoint =
            fs::read_to_string(brokers.data_of(1).join("cleaner-offset-checkpoint")).unwrap_or_default();
        checkpoint.lines().filter(|line| line.starts_with("compacted") && !line.ends_with(" 0")).count()
            == partitions as usize
    })
    .await;
}

fn original_records(topic: &str) -> Vec<(i64, String)> {
    if topic == "transactional" {
        return (1..RECORDS / 2).step_by(2).map(|number| (2 * number, value_of(number))).collect();
    }
    (0..RECORDS).filter(|number| number % 4 != 1).map(|number| (number, value_of(number))).collect()
}

/// The cells in which broker 1 does not serve the original records now. Panics if it serves another value.
async fn cells_not_served(brokers: &Brokers, cells: &[Cell]) -> Vec<String> {
    let mut peer = client::connect(&brokers.bootstrap(1)).await;
    let mut failures = Vec::new();
    for topic in TOPICS {
        let original = original_records(topic);
        for (index, cell) in (0..).zip(cells) {
            let mut consumed = consume(&mut peer, topic, index, 0).await;
            if let Ok(records) = &mut consumed {
                records.retain(|(_, value)| value != REPLACED);
                let is_original = records.iter().zip(&original).all(|(one, other)| one.1 == other.1);
                assert!(is_original, "{topic}-{index}, {cell:?}: {records:?}");
            }
            if consumed.as_ref() != Ok(&original) {
                failures.push(format!("{topic}-{index}, {cell:?}: {consumed:?}"));
            }
        }
    }
    failures
}

/// Waits until broker 1 leads with the original records, its segments are intact, and the cluster is healthy.
async fn until_intact(brokers: &Brokers, cells: &[Cell]) {
    let wait = Wait::until("broker 1 serves the original records").times(2);
    loop {
        brokers.command("cluster elect");
        let mut failures = cells_not_served(brokers, cells).await;
        let (_, verified) =
            ketcd(&["log", "verify", brokers.data_of(1).to_str().unwrap(), "--allow-gaps", "-o", "json"]);
        failures.extend(verified.lines().filter(|line| line.contains("are damaged")).map(str::to_owned));
        if let (1.., problems) = brokers.command("cluster health") {
            failures.push(problems);
        }

        if failures.is_empty() {
            return;
        }
        wait.again(failures.join("\n")).await;
    }
}

async fn try_table(state: State) {
    let settings =
        ["transaction.state.log.num.partitions=1", "log.cleaner.backoff.ms=100", "log.scrub.interval.ms=100"];
    let Some(mut brokers) = Brokers::start(&settings).await else { return };
    let cells = cells(state);
    fill(&brokers, cells.len() as i32).await;
    until_intact(&brokers, &cells).await;

    match state {
        State::Stopped => assert!(brokers.stop(1).success()),
        State::Killed => {
            brokers.kill(1);
            for topic in TOPICS {
                brokers.until(topic, "others lead", |view| view.is_led() && view.led_by(1).is_empty()).await;
            }
        }
        State::Running => {}
    }
    for topic in TOPICS {
        for (index, cell) in cells.iter().enumerate() {
            let files = brokers.files(1, &format!("{topic}-{index}"), cell.ending);
            if let Some(path) = files.get(cell.place).or(files.last()) {
                cell.fault.apply(path);
            }
        }
    }

    if state != State::Running {
        brokers.restart(1).await;
    }
    until_intact(&brokers, &cells).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_fault_on_a_stopped_broker_changes_no_record() {
    try_table(State::Stopped).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_fault_on_a_killed_broker_changes_no_record() {
    try_table(State::Killed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_fault_on_a_running_broker_changes_no_record() {
    try_table(State::Running).await;
}
