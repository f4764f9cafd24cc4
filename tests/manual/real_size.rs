//! ketcd with little memory, and then Apache Kafka, get many gigabytes on the real disk: `make real-size`.
//! Each is filled, read, killed, started with a cold cache and stopped. The figures are printed, and fail
//! nothing.

use std::time::{Duration, Instant};

use harness::client::{UniformTopic, create_topic};
use harness::measure::{self, short};
use harness::{Broker, ControlGroup, Java, Wait, block_on, directory, page_cache, skip};

const MIB: usize = 1 << 20;
const TOPIC: &str = "large";
const PARTITIONS: i32 = 60;
/// Each batch has one such record, and so gets an entry in both indexes.
const RECORD_BYTES: usize = 4096;
const KETCD_MEMORY_BYTES: usize = 256 * MIB;

#[test]
fn brokers_with_many_gigabytes_serve_all_partitions_after_a_kill() {
    if let Some(why) = Java::Kafka.missing() {
        return skip(&why);
    }
    if !page_cache::can_evict() {
        return skip("the temporary folder is in memory: set TMPDIR to one on a disk");
    }
    let Some(group) = ControlGroup::new(KETCD_MEMORY_BYTES) else {
        return skip("a memory limit needs root");
    };
    let gib: f64 = std::env::var("KETCD_REAL_SIZE_GIB").map_or(30.0, |gib| gib.parse().unwrap());
    let bytes = (gib * 1024.0) as usize * MIB;

    println!("\nketcd, {gib} GiB");
    let ketcd_time = block_on(measure_broker(group.limit(ketcd()), bytes));
    println!("Apache Kafka, {gib} GiB");
    let kafka_time = block_on(measure_broker(kafka(), bytes));
    println!(
        "After the kill, ketcd needs {} of Kafka's time.",
        short(ketcd_time.div_duration_f64(kafka_time))
    );
}

fn ketcd() -> Broker {
    let data = directory();
    let mut broker = Broker::dev_with_defaults(data.path(), &[]).owning(data);
    broker.set_program(measure::program());
    broker
}

fn kafka() -> Broker {
    let data = directory();
    Broker::kafka(data.path(), &[]).owning(data)
}

/// Returns the time of the start after the kill. The data goes with the broker, so the disk needs room for
/// only one.
async fn measure_broker(mut broker: Broker, bytes: usize) -> Duration {
    broker.start();
    create_topic(&broker.bootstrap(), TOPIC, PARTITIONS, &[]).await;
    let mut topic = UniformTopic::open(&broker.bootstrap(), TOPIC, PARTITIONS, RECORD_BYTES).await;

    timed("write", topic.append_bytes(bytes / PARTITIONS as usize)).await;
    print_memory(&broker);
    timed("read all", topic.read_from(0)).await;
    print_memory(&broker);

    // A broker is usually killed at work, so each log gets a last change.
    topic.append(1).await;
    broker.kill();
    page_cache::evict(broker.data());
    let start_time = timed("start after the kill", start_and_read_ends(&mut broker, &topic)).await;
    print_bytes("read from the disk", broker.read_bytes());
    print_memory(&broker);

    topic.append(1).await;
    timed("stop", async { broker.stop() }).await;
    start_time
}

async fn start_and_read_ends(broker: &mut Broker, topic: &UniformTopic) {
    broker.spawn();
    let wait = Wait::until("all partitions are served").times(30);
    while let Err(seen) = topic.check_served().await {
        assert_eq!(broker.ended(), None);
        wait.again(seen).await;
    }
    topic.read_from(topic.end - 1).await;
}

async fn timed(what: &str, work: impl Future) -> Duration {
    let begun = Instant::now();
    work.await;
    let time = begun.elapsed();

    println!("  {what:<22} {:>8} s", short(time.as_secs_f64()));
    time
}

fn print_memory(broker: &Broker) {
    print_bytes("heap", broker.memory_bytes("RssAnon"));
    print_bytes("page tables", broker.memory_bytes("VmPTE"));
}

fn print_bytes(what: &str, bytes: usize) {
    println!("    {what:<20} {:>8} MiB", short(bytes as f64 / MIB as f64));
}
